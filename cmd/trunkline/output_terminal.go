package main

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// escapeIfTerminal returns f, wrapped in an escapingWriter if it is a terminal: records, names and errors come from
// other users and may contain control sequences. Files and pipes get every byte unchanged.
func escapeIfTerminal(f *os.File) io.Writer {
	if info, err := f.Stat(); err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return f
	}
	return &escapingWriter{to: f}
}

// escapingWriter writes text with escapes like \x1b for what is not to be seen: control characters except for the ends of lines and tabs, marks that turn
// the direction of writing, and bytes that are no UTF-8. JSON stays the same JSON. Safe for concurrent use.
type escapingWriter struct {
	mu      sync.Mutex
	to      io.Writer
	partial []byte // the begin of a character whose end comes with the next Write
}

// Write implements io.Writer.
func (t *escapingWriter) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	text := slices.Concat(t.partial, p)
	whole := len(text)
	for i := max(0, whole-utf8.UTFMax+1); i < whole; i++ {
		if utf8.RuneStart(text[i]) && !utf8.FullRune(text[i:]) {
			whole = i
		}
	}
	t.partial = text[whole:]
	if _, err := t.to.Write(escapeControls(text[:whole], "\n\t")); err != nil {
		return 0, err
	}
	return len(p), nil
}

// printable returns users' text as one line that a terminal takes for text.
func printable(text string) string { return string(escapeControls([]byte(text), "")) }

// escapeControls returns text in which nothing has an effect, except for the characters of obeyed.
func escapeControls(text []byte, obeyed string) []byte {
	out := make([]byte, 0, len(text))
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		switch {
		case strings.ContainsRune(obeyed, r):
			out = append(out, text[0])
		case r < ' ':
			quoted := strconv.QuoteRune(r)
			out = append(out, quoted[1:len(quoted)-1]...)
		case r == utf8.RuneError && size == 1:
			out = fmt.Appendf(out, `\x%02x`, text[0])
		case unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r): // JSON's strings may have them as they are, and take this form too
			out = fmt.Appendf(out, `\u%04x`, r)
		default:
			out = append(out, text[:size]...)
		}
		text = text[size:]
	}
	return out
}
