package console

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// A search stops at either of these budgets, and its response says where to continue.
const (
	searchTimeout = 5 * time.Second
	searchBytes   = 256 << 20
)

// recordFilter selects the records that meet all its conditions.
type recordFilter struct {
	key       []byte    // nil: any
	contains  []byte    // in lower case
	escapable bool      // JSON encoders may write some characters of contains as escapes
	dueAfter  time.Time // zero: any
}

func containing(text string) recordFilter {
	escapable := func(r rune) bool { return r >= utf8.RuneSelf || strings.ContainsRune(`"\/<>&'+=`, r) }
	return recordFilter{contains: []byte(strings.ToLower(text)), escapable: strings.ContainsFunc(text, escapable)}
}

func newRecordFilter(r *http.Request) (recordFilter, error) {
	f := containing(r.FormValue("contains"))
	if r.Form.Has("key") {
		f.key = append([]byte{}, r.FormValue("key")...)
	}
	scheduled, err := boolParam(r, "scheduled")
	if scheduled {
		f.dueAfter = time.Now()
	}
	return f, err
}

func (f *recordFilter) selective() bool {
	return f.key != nil || len(f.contains) > 0 || !f.dueAfter.IsZero()
}

// indexed reports whether the brokers can find the key in their filter index.
func (f *recordFilter) indexed() bool { return len(f.key) > 0 && len(f.key) <= protocol.MaxKeyBytes }

func (f *recordFilter) matches(m *client.Message) bool {
	if f.key != nil && !bytes.Equal(m.Key, f.key) || !f.dueAfter.IsZero() && !m.DeliverAt.After(f.dueAfter) {
		return false
	}
	return len(f.contains) == 0 || f.foundIn(m.Value) || f.foundIn(m.Key) || slices.ContainsFunc(m.Headers, func(h client.Header) bool {
		// The offsets and counters in the brokers' own headers would match any number.
		return (h.Key == attr.Reason || !strings.HasPrefix(h.Key, attr.Prefix)) && f.foundIn(h.Value)
	})
}

func (f *recordFilter) foundIn(b []byte) bool {
	return bytes.Contains(bytes.ToLower(b), f.contains) ||
		f.escapable && bytes.ContainsRune(b, '\\') && bytes.Contains(bytes.ToLower(jsonEscapes.ReplaceAllFunc(b, unescapeJSON)), f.contains)
}

var jsonEscapes = regexp.MustCompile(`(?:\\(?:u[[:xdigit:]]{4}|["\\/]))+`)

func unescapeJSON(escapes []byte) []byte {
	var text string
	_ = json.Unmarshal(fmt.Appendf(nil, `"%s"`, escapes), &text) // jsonEscapes matches only what is valid
	return []byte(text)
}

// recordSize is what a record counts against searchBytes.
func recordSize(m *client.Message) int64 {
	size := len(m.Key) + len(m.Value)
	for _, h := range m.Headers {
		size += len(h.Key) + len(h.Value)
	}
	return int64(size)
}
