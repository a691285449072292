package jsonrecord

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"

	"github.com/trunkline/trunkline/protocol"
)

// maxRecordTokens is more than a record has whose headers are all given in all three forms.
const maxRecordTokens = 32 * protocol.MaxRecordHeaders

// CheckSize refuses the text of a record that has far too many headers, before they take memory.
func CheckSize(text []byte) error {
	if HasMoreTokens(text, maxRecordTokens) {
		return fmt.Errorf("the record has more than %d headers, or a list in a field that takes none", protocol.MaxRecordHeaders)
	}
	return nil
}

// HasMoreTokens reports whether JSON has more than so many names, values and brackets before its end or its first
// error. Each can take thirty times the size of its text once it is decoded, and counting them takes no memory.
func HasMoreTokens(text []byte, most int) bool {
	if len(text) <= most {
		return false
	}
	dec := jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	for range most + 1 {
		if _, err := dec.ReadToken(); err != nil {
			return false
		}
	}
	return true
}
