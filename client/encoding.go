package client

import (
	"time"

	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// encodeRecord converts a record; the result shares the record's memory.
func encodeRecord(r *Record) (batch.Record, error) {
	t := r.Timestamp
	if t.IsZero() {
		t = time.Now()
	}
	b := batch.Record{Key: r.Key, Value: r.Value, Timestamp: t.UnixMilli()}
	if len(r.Headers) > 0 {
		b.Headers = make([]batch.HeaderField, len(r.Headers))
		for i, h := range r.Headers {
			b.Headers[i] = batch.HeaderField{Key: h.Key, Value: h.Value}
		}
	}
	if r.DeliverAt.IsZero() && r.DeliverAfter == 0 && r.ExpiresAt.IsZero() && r.Priority == (Priority{}) && r.ReceiptTo == "" {
		return b, nil
	}
	a := r.attributes(attr.Parse(b.Headers))
	if err := a.Check(); err != nil {
		return batch.Record{}, err
	}
	b.Headers = a.Set(b.Headers)
	return b, nil
}

// attributes returns what the record asks for, and what its headers do where it does not.
func (r *Record) attributes(headers attr.Attributes) attr.Attributes {
	a := headers
	switch {
	case r.DeliverAfter != 0:
		a.DeliverAt = millis(time.Now().Add(r.DeliverAfter).Add(time.Millisecond - 1)) // rounded up: never early
	case !r.DeliverAt.IsZero():
		a.DeliverAt = millis(r.DeliverAt)
	}
	if !r.ExpiresAt.IsZero() {
		a.ExpiresAt = millis(r.ExpiresAt)
	}
	if r.Priority != (Priority{}) {
		a.Priority = r.Priority.Level()
	}
	if r.ReceiptTo != "" {
		a.ReceiptTo = r.ReceiptTo
	}
	return a
}

// millis returns a time for a header. There 0 says that none is given, so the first moment of 1970 is refused with all before it.
func millis(t time.Time) int64 {
	if ms := t.UnixMilli(); ms != 0 {
		return ms
	}
	return -1
}

// decodeRecord returns a record as the application gets it; it shares the memory of b. Attributes that this package would refuse stay headers,
// which encodable does not look at: whatever was received can be published again.
func decodeRecord(b *batch.Record) Record {
	r := Record{Key: b.Key, Value: b.Value, Timestamp: time.UnixMilli(b.Timestamp)}
	headers := b.Headers
	if a := attr.Parse(headers); len(headers) > 0 && a.Check() == nil {
		headers = attr.Strip(headers)
		if a.DeliverAt != 0 {
			r.DeliverAt = time.UnixMilli(a.DeliverAt)
		}
		if a.ExpiresAt != 0 {
			r.ExpiresAt = time.UnixMilli(a.ExpiresAt)
		}
		r.Priority, r.ReceiptTo = AtPriority(a.Priority), a.ReceiptTo
	}
	if len(headers) > 0 {
		r.Headers = make([]Header, len(headers))
	}
	for i, h := range headers {
		r.Headers[i] = Header{Key: h.Key, Value: h.Value}
	}
	return r
}
