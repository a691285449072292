package main

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrintable(t *testing.T) {
	for text, want := range map[string]string{
		"no such number":           "no such number",
		`"quoted" C:\dir`:          `"quoted" C:\dir`,
		"Zürich 電話 👩‍🚒":            "Zürich 電話 👩‍🚒",
		"red\x1b[31m":              `red\x1b[31m`,
		"two\nlines\t":             `two\nlines\t`,
		"\u202a+41 79\u202c\u009b": `\u202a+41 79\u202c\u009b`,
		"\xff\xe2\x82":             `\xff\xe2\x82`,
		"":                         "",
	} {
		require.Equal(t, want, printable(text))
	}
}

// TestControlCharactersAreEscaped however the text is split into writes.
func TestControlCharactersAreEscaped(t *testing.T) {
	const text = "tab\tZürich 👩‍🚒\n\x1b]0;title\x07\x1b[2J over\rwritten \x7f \u009b31m \u202egnirts \xff\xf0\x9f\n"
	const want = "tab\tZürich 👩‍🚒\n" + `\x1b]0;title\a\x1b[2J over\rwritten \u007f \u009b31m \u202egnirts \xff\xf0\x9f` + "\n"
	for size := 1; size <= len(text); size++ {
		var out strings.Builder
		term := &escapingWriter{to: &out}
		for rest := text; rest != ""; {
			n, err := term.Write([]byte(rest[:min(size, len(rest))]))
			require.NoError(t, err)
			rest = rest[n:]
		}
		require.Equal(t, want, out.String())
	}
}

func TestNewlinesInCellsAreEscaped(t *testing.T) {
	var out strings.Builder
	require.NoError(t, table(&out, "BROKER\tZONE", []string{"1\ta\n2\tb"}, func(row string) string { return row }))
	require.Equal(t, 2, strings.Count(out.String(), "\n"), out.String())
}

// TestJSONStaysTheSameOnATerminal: people copy it from there.
func TestJSONStaysTheSameOnATerminal(t *testing.T) {
	const text = "\x1b \x7f \u009b \u202e \n"
	var out strings.Builder
	require.NoError(t, printJSON(&escapingWriter{to: &out}, text))
	var back string
	require.NoError(t, json.Unmarshal([]byte(out.String()), &back), out.String())
	require.Equal(t, text, back)
}

// TestFilesGetEveryByte: only terminals have to be protected.
func TestFilesGetEveryByte(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "records"))
	require.NoError(t, err)
	defer f.Close()
	require.Same(t, f, escapeIfTerminal(f))
	r, w, err := os.Pipe()
	require.NoError(t, errors.Join(err, r.Close()))
	defer w.Close()
	require.Same(t, w, escapeIfTerminal(w))
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	require.NoError(t, err)
	defer null.Close()
	require.IsType(t, &escapingWriter{}, escapeIfTerminal(null), "a character device, as terminals are")
}
