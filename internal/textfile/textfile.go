// Package textfile reads user-written text files in UTF-8 or UTF-16. Windows tools put a byte-order mark before UTF-8,
// and PowerShell's > operator writes UTF-16.
package textfile

import (
	"bytes"
	"encoding/binary"
	"os"
	"unicode/utf16"
	"unicode/utf8"
)

// Read returns the text of a file in UTF-8, without a byte-order mark.
func Read(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	return UTF8(text), err
}

// UTF8 converts text that begins with a byte-order mark, and removes all marks: files that were joined have one before each part, which would
// hide a certificate or spoil a token. What is no text stays as it is.
func UTF8(text []byte) []byte {
	if text = convert(text); utf8.Valid(text) {
		return bytes.ReplaceAll(text, []byte("\ufeff"), nil)
	}
	return text
}

// convert goes by the mark at the beginning, and removes that.
func convert(text []byte) []byte {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(text, []byte("\xef\xbb\xbf")):
		return text[3:]
	case bytes.HasPrefix(text, []byte("\xff\xfe")):
		order = binary.LittleEndian
	case bytes.HasPrefix(text, []byte("\xfe\xff")):
		order = binary.BigEndian
	default:
		return text
	}
	units := make([]uint16, 0, len(text)/2)
	for text = text[2:]; len(text) >= 2; text = text[2:] {
		units = append(units, order.Uint16(text))
	}
	var out []byte
	for _, r := range utf16.Decode(units) {
		out = utf8.AppendRune(out, r)
	}
	return out
}

// Line returns the contents of a file that holds one line, without its line break and any blank lines after it.
func Line(text []byte) string {
	text = UTF8(text)
	if end := bytes.IndexAny(text, "\r\n"); end >= 0 && len(bytes.TrimSpace(text[end:])) == 0 {
		text = text[:end]
	}
	return string(text)
}
