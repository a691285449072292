package textfile_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/textfile"
)

func TestEditorsSaveTheSameTextDifferently(t *testing.T) {
	for saved, want := range map[string]string{
		"":                                   "",
		"Grüezi\r\n":                         "Grüezi\r\n",
		"\xef\xbb\xbfGrüezi":                 "Grüezi",
		"\xff\xfeG\x00\xfc\x00=\xd8\x00\xde": "Gü😀",
		"\xfe\xff\x00G\x00\xfc\xd8=\xde\x00": "Gü😀",
		"\xff\xfeG\x00\xfc":                  "G\ufffd",        // cut off
		"\ufeffone\n\ufefftwo\n":             "one\ntwo\n",     // joined
		"\x30\x82\ufeff":                     "\x30\x82\ufeff", // DER
		"Gr\xfcezi":                          "Gr\xfcezi",
	} {
		path := filepath.Join(t.TempDir(), "file")
		require.NoError(t, os.WriteFile(path, []byte(saved), 0o600))
		got, err := textfile.Read(path)
		require.NoError(t, err)
		require.Equal(t, want, string(got))
	}
	_, err := textfile.Read(filepath.Join(t.TempDir(), "missing"))
	require.ErrorIs(t, err, os.ErrNotExist)
}

func TestAHugeFileIsRefusedUnread(t *testing.T) {
	path := filepath.Join(t.TempDir(), "disk.img")
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	require.NoError(t, os.Truncate(path, 1<<40))
	_, err := textfile.Read(path)
	require.ErrorContains(t, err, "disk.img is larger than 64 MiB")
}
