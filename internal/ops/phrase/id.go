package phrase

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"
)

// EscapeID percent-encodes a transactional ID or an MQTT client ID, which may be any bytes. The result is one word that
// means nothing to a terminal or a shell and is no flag, so an operator can paste it into a command. Usual IDs are
// unchanged.
func EscapeID(id string) string {
	var out strings.Builder
	for id != "" {
		r, size := utf8.DecodeRuneInString(id)
		if unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("_.:/@+,", r) || r == '-' && out.Len() > 0 {
			out.WriteRune(r)
		} else {
			for _, b := range []byte(id[:size]) {
				fmt.Fprintf(&out, "%%%02X", b)
			}
		}
		id = id[size:]
	}
	return out.String()
}

// UnescapeID reverses [EscapeID]. It also accepts characters that EscapeID would have encoded, except for %.
func UnescapeID(text string) (string, error) {
	id, err := url.PathUnescape(text)
	if err != nil {
		return "", fmt.Errorf("%.255q is not a percent-encoded ID: write %%25 for a percent sign", text)
	}
	return id, nil
}
