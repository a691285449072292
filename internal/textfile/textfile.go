// Package textfile reads user-written text files in UTF-8 or UTF-16. Windows tools put a byte-order mark before UTF-8,
// and PowerShell's > operator writes UTF-16.
package textfile

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Read returns the text of a file in UTF-8, without a byte-order mark.
func Read(path string) ([]byte, error) {
	text, err := ReadRaw(path)
	return UTF8(text), err
}

// maxBytes is far above any settings, definitions or credentials. A larger file was named by mistake.
const maxBytes = 64 << 20

// ReadRaw returns the bytes of a file that a user has named.
func ReadRaw(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(f, path)
}

// ReadAll is ReadRaw for a stream, whose name appears in the error.
func ReadAll(r io.Reader, name string) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxBytes+1))
	if len(text) > maxBytes {
		return nil, fmt.Errorf("%s is larger than %d MiB, so it is probably the wrong file", name, maxBytes>>20)
	}
	return text, err
}

// UTF8 converts text that begins with a byte-order mark, and removes all marks: files that were joined have one before each part, which would
// hide a certificate or spoil a token. What is no text stays as it is.
func UTF8(text []byte) []byte {
	text, _, _ = transform.Bytes(unicode.BOMOverride(transform.Nop), text) // It replaces what it cannot decode.
	if utf8.Valid(text) {
		return bytes.ReplaceAll(text, []byte("\ufeff"), nil)
	}
	return text
}

// Line returns the contents of a file that holds one line, without its line break and any blank lines after it.
func Line(text []byte) string {
	text = UTF8(text)
	if end := bytes.IndexAny(text, "\r\n"); end >= 0 && len(bytes.TrimSpace(text[end:])) == 0 {
		text = text[:end]
	}
	return string(text)
}
