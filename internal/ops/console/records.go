package console

import (
	"bytes"
	"time"
	"unicode/utf8"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// maxShown is how much of a value is in a list, and how much of the key and the headers together. A record that is asked for alone is whole.
const maxShown = 16 << 10

type recordRow struct {
	ID        client.MessageID   `json:"id"`
	Partition protocol.Partition `json:"partition"`
	Offset    protocol.Offset    `json:"offset"`
	Appended  time.Time          `json:"appended"`
	TimeMS    int64              `json:"time_ms"` // that the publisher gave it, in Unix time
	Key       *string            `json:"key"`     // null: none, or no text
	RawKey    []byte             `json:"key_base64,omitempty"`
	Value     *string            `json:"value"`
	RawValue  []byte             `json:"value_base64,omitempty"`
	Bytes     int                `json:"bytes"`             // of the value
	Cut       bool               `json:"cut"`               // the record is longer than what is here
	Deleted   bool               `json:"deleted,omitempty"` // the record is a tombstone in a compacted topic
	Headers   []headerRow        `json:"headers"`
	Producer  string             `json:"producer"`
	Sequence  protocol.Sequence  `json:"sequence"`
	DeliverAt time.Time          `json:"deliver_at,omitzero"` // as it was published
	ExpiresAt time.Time          `json:"expires_at,omitzero"`
}

type headerRow struct {
	Name     string  `json:"name"`
	Value    *string `json:"value"`
	RawValue []byte  `json:"value_base64,omitempty"`
}

// newRecordRow copies up to room bytes of the value, and as many of the rest: a slice of m would keep its whole batch in memory.
func newRecordRow(m *client.Message, room int) recordRow {
	r := recordRow{ID: m.ID(), Partition: m.Partition, Offset: m.Offset, Appended: m.AppendTime.UTC(), TimeMS: m.Timestamp.UnixMilli(), Bytes: len(m.Value),
		Headers: []headerRow{}, Producer: m.ProducerID.String(), Sequence: m.Sequence, DeliverAt: encodable(m.DeliverAt), ExpiresAt: encodable(m.ExpiresAt)}
	r.Value, r.RawValue = r.text(m.Value, room)
	r.Key, r.RawKey = r.text(m.Key, room)
	room -= len(m.Key)
	for _, h := range m.Headers {
		if room -= max(1, len(h.Key)); room < 0 {
			r.Cut = true
			break
		}
		row := headerRow{Name: h.Key}
		row.Value, row.RawValue = r.text(h.Value, room)
		r.Headers, room = append(r.Headers, row), room-len(h.Value)
	}
	return r
}

// text is textOrBytes for a field that may be missing. It notes whether the field was truncated.
func (r *recordRow) text(b []byte, room int) (*string, []byte) {
	if b == nil {
		return nil, nil
	}
	r.Cut = r.Cut || room < len(b)
	return textOrBytes(b, room)
}

// textOrBytes returns up to room bytes as text if b is UTF-8, and otherwise as bytes.
func textOrBytes(b []byte, room int) (*string, []byte) {
	end := min(len(b), room)
	if !utf8.Valid(b) {
		return nil, bytes.Clone(b[:end])
	}
	for end < len(b) && !utf8.RuneStart(b[end]) {
		end--
	}
	return new(string(b[:end])), nil
}

// encodable returns the zero time for one that JSON cannot encode, because publishers choose these times.
func encodable(t time.Time) time.Time {
	if t = t.UTC(); t.Year() < 1 || t.Year() > 9999 {
		return time.Time{}
	}
	return t
}
