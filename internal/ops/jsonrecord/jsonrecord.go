package jsonrecord

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/timetext"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// messageRow is a message in JSON, as sub writes it and pub reads it again without a loss.
type messageRow struct {
	Partition  *protocol.Partition `json:"partition"`
	Offset     uint64              `json:"offset"`
	Epoch      uint64              `json:"epoch"`
	Key        *string             `json:"key"`
	Value      *string             `json:"value"`
	RawKey     []byte              `json:"key_base64,omitempty"` // what is no UTF-8 would be lost in JSON's strings
	RawValue   []byte              `json:"value_base64,omitempty"`
	NoValue    bool                `json:"no_value,omitempty"`
	Headers    map[string]string   `json:"headers,omitempty"` // of those with the same name the last
	RawHeaders map[string][]byte   `json:"headers_base64,omitempty"`
	HeaderList []headerRow         `json:"header_list,omitempty"` // in their order
	Timestamp  Time                `json:"timestamp"`
	DeliverAt  Time                `json:"deliver_at,omitzero"`
	ExpiresAt  Time                `json:"expires_at,omitzero"`
	Priority   *float64            `json:"priority,omitempty"` // not shown if it is the default; pandas writes 1.0
	ReceiptTo  string              `json:"receipt_to,omitempty"`
	Producer   string              `json:"producer"`
	Sequence   uint64              `json:"sequence"`
}

// headerRow is one header. Its value is null if it has none.
type headerRow struct {
	Key      *string `json:"key"`
	Value    *string `json:"value"`
	RawKey   []byte  `json:"key_base64,omitempty"`
	RawValue []byte  `json:"value_base64,omitempty"`
}

// Write writes a message as one line: its value if format is "value", its key, a tab and its value if it is "key-value",
// and otherwise JSON. In the second format, a tombstone has no tab.
func Write(w io.Writer, m *client.Message, format string) error {
	if format == "value" {
		_, err := fmt.Fprintf(w, "%s\n", m.Value)
		return err
	}
	if format == "key-value" {
		separator := "\t"
		if m.Value == nil {
			separator = ""
		}
		_, err := fmt.Fprintf(w, "%s%s%s\n", m.Key, separator, m.Value)
		return err
	}
	row := messageRow{Partition: &m.Partition, Offset: uint64(m.Offset), Epoch: uint64(m.Epoch),
		Value: new(string(m.Value)), RawValue: NonUTF8(m.Value), NoValue: m.Value == nil, RawKey: NonUTF8(m.Key),
		Timestamp: Time{m.Timestamp}, DeliverAt: Time{m.DeliverAt}, ExpiresAt: Time{m.ExpiresAt}, ReceiptTo: m.ReceiptTo,
		Producer: m.ProducerID.String(), Sequence: uint64(m.Sequence)}
	if m.Priority != (client.Priority{}) {
		row.Priority = new(float64(m.Priority.Level()))
	}
	if m.Key != nil {
		row.Key = new(string(m.Key))
	}
	row.setHeaders(m.Headers)
	return json.NewEncoder(w).Encode(row)
}

func (r *messageRow) setHeaders(headers []client.Header) {
	if len(headers) == 0 {
		return
	}
	r.Headers, r.RawHeaders = map[string]string{}, map[string][]byte{}
	for _, h := range headers {
		row := headerRow{Key: &h.Key, RawKey: NonUTF8([]byte(h.Key)), RawValue: NonUTF8(h.Value)}
		if h.Value != nil {
			row.Value = new(string(h.Value))
		}
		r.HeaderList = append(r.HeaderList, row)
		name := asText(h.Key)
		r.Headers[name] = string(h.Value)
		if delete(r.RawHeaders, name); row.RawValue != nil {
			r.RawHeaders[name] = h.Value
		}
	}
}

// NonUTF8 returns what JSON's strings would not keep, nil if they do.
func NonUTF8(b []byte) []byte {
	if utf8.Valid(b) {
		return nil
	}
	return b
}

// asText returns what is left of raw in JSON's strings.
func asText(raw string) string { return string([]rune(raw)) }

// recordForm is said to whoever gives something else.
const recordForm = "a record is one line with a JSON object, as `trunkline sub --format json` and `jq -c` write it"

// Read reads what Write wrote, or somebody else in that form. It refuses whatever would be lost: a field that it does not know
// is a slip, or from a newer release.
func Read(line []byte) (client.Record, error) {
	if !utf8.Valid(line) {
		return client.Record{}, errors.New("bytes that are not UTF-8 belong in value_base64, key_base64 or header_list; " + recordForm)
	}
	if bytes.HasPrefix(bytes.TrimSpace(line), []byte("[")) {
		return client.Record{}, errors.New("a record cannot be a JSON array: `jq -c '.[]'`, or lines=True in pandas, writes one on each line")
	}
	if err := CheckSize(line); err != nil {
		return client.Record{}, err
	}
	var row messageRow
	var other *json.UnmarshalTypeError
	dec := json.NewDecoder(bytes.NewReader(line))
	dec.DisallowUnknownFields()
	switch err := dec.Decode(&row); {
	case errors.As(err, &other) && other.Err != nil: // It is of the right kind, but malformed.
		return client.Record{}, fmt.Errorf("%s: %w; %s", cmp.Or(other.Field, "the record"), other.Err, recordForm)
	case errors.As(err, &other):
		return client.Record{}, fmt.Errorf("%s cannot be a JSON %s; %s", cmp.Or(other.Field, "a record"), other.Value, recordForm)
	case err != nil:
		return client.Record{}, fmt.Errorf("%s; %s", strings.TrimPrefix(err.Error(), "json: "), recordForm)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return client.Record{}, errors.New("there is extra data after the record; " + recordForm)
	}
	return row.record()
}

func (r *messageRow) record() (client.Record, error) {
	if r.Value == nil && r.RawValue == nil && !r.NoValue {
		return client.Record{}, errors.New(`there is no value; if that is intended, set "no_value":true`)
	}
	key, err := decodeBytes("key", r.Key, r.RawKey)
	value, err2 := decodeBytes("value", r.Value, r.RawValue)
	headers, err3 := r.headers()
	if r.NoValue && len(value) == 0 {
		value = nil
	}
	rec := client.Record{Key: key, Value: value, Headers: headers, Timestamp: r.Timestamp.Time,
		DeliverAt: r.DeliverAt.Time, ExpiresAt: r.ExpiresAt.Time, ReceiptTo: r.ReceiptTo, Partition: r.Partition}
	if r.Priority != nil {
		level := uint8(*r.Priority)
		if float64(level) != *r.Priority {
			return rec, fmt.Errorf("priority %v is not a whole number from 0 to 31", *r.Priority)
		}
		rec.Priority = client.AtPriority(level)
	}
	if err := errors.Join(err, err2, err3); err != nil || r.Producer != "" {
		return rec, err // a line that names its producer is a copy of a stored record, and keeps even its mistakes
	}
	return rec, errors.Join(resolveTime(&rec.DeliverAt, "deliver_at", attr.DeliverAt, headers), resolveTime(&rec.ExpiresAt, "expires_at", attr.ExpiresAt, headers))
}

// resolveTime checks the time of a field. If the field is not set, it takes the time from the equivalent header, which the SDK would not check.
func resolveTime(t *time.Time, field, header string, headers []client.Header) error {
	for _, h := range slices.Backward(headers) {
		if h.Key != header || !t.IsZero() {
			continue
		}
		ms, err := strconv.ParseInt(string(h.Value), 10, 64)
		if err != nil {
			return fmt.Errorf("header %s: %q is not a time in Unix milliseconds", header, h.Value)
		}
		if ms == 0 {
			return nil
		}
		*t, field = time.UnixMilli(ms), "header "+header
	}
	// This catches Unix seconds, and durations that were given in place of a time.
	if !t.IsZero() && t.Before(time.Unix(1e8, 0)) {
		return fmt.Errorf("%s is %s: give a time like \"2026-03-01T08:00:00Z\" or Unix milliseconds, not seconds or a duration",
			field, t.UTC().Format(time.RFC3339))
	}
	return nil
}

// headers returns those of header_list or, where somebody gives only these, of headers and headers_base64.
func (r *messageRow) headers() ([]client.Header, error) {
	list := r.HeaderList
	if list == nil {
		list = r.namedHeaders()
	}
	headers := slices.Grow([]client.Header(nil), len(list))
	for _, h := range list {
		key, err := decodeBytes("key", h.Key, h.RawKey)
		value, err2 := decodeBytes("value", h.Value, h.RawValue)
		if err := errors.Join(err, err2); err != nil {
			return nil, fmt.Errorf("header %q: %w", key, err)
		}
		headers = append(headers, client.Header{Key: string(key), Value: value})
	}
	if r.HeaderList == nil || r.Headers == nil {
		return headers, nil
	}
	last := map[string]string{}
	for _, h := range headers {
		last[asText(h.Key)] = string(h.Value)
	}
	if !maps.EqualFunc(r.Headers, last, func(text, raw string) bool { return text == asText(raw) }) {
		return nil, errors.New("headers and header_list differ: remove one of them")
	}
	return headers, nil
}

// namedHeaders returns what headers and headers_base64 say, by name.
func (r *messageRow) namedHeaders() []headerRow {
	rows := map[string]headerRow{}
	for name, text := range r.Headers {
		rows[name] = headerRow{Key: &name, Value: &text}
	}
	for name, raw := range r.RawHeaders {
		rows[name] = headerRow{Key: &name, Value: rows[name].Value, RawValue: raw}
	}
	var list []headerRow
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		list = append(list, rows[name])
	}
	return list
}

// decodeBytes returns the bytes that a text stands for: raw, if it is given. They differ if somebody changed only one of them.
func decodeBytes(field string, text *string, raw []byte) ([]byte, error) {
	switch {
	case raw == nil && text == nil:
		return nil, nil
	case raw == nil:
		return []byte(*text), nil
	case text != nil && *text != asText(string(raw)):
		return nil, fmt.Errorf("%s and %[1]s_base64 differ: remove one of them", field)
	}
	return raw, nil
}

// Time is a time in JSON: as in RFC 3339 or, for a year that this has not, in Unix milliseconds. Publishers say what they like, for example
// microseconds for milliseconds.
type Time struct{ time.Time }

// MarshalJSON implements json.Marshaler.
func (m Time) MarshalJSON() ([]byte, error) {
	if t := m.UTC(); t.Year() >= 0 && t.Year() <= 9999 {
		return t.MarshalJSON()
	}
	return strconv.AppendInt(nil, m.UnixMilli(), 10), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (m *Time) UnmarshalJSON(text []byte) error {
	if ms, err := strconv.ParseInt(string(text), 10, 64); err == nil {
		m.Time = time.UnixMilli(ms)
		if attr.OtherUnit(ms) == "seconds" { // MarshalJSON never writes such a number
			return fmt.Errorf("the time %d is in 1970: it must be in Unix milliseconds, and looks like seconds", ms)
		}
		return nil
	}
	if m.Time.UnmarshalJSON(text) == nil {
		return nil
	}
	var spelled string
	err := json.Unmarshal(text, &spelled)
	if err != nil {
		return fmt.Errorf("%.64s is neither a time like \"2026-03-01T08:00:00Z\" nor Unix milliseconds", text)
	}
	// A record may have been written in any zone, so it must name one.
	if m.Time, err = timetext.ParseTime(spelled, nil); err != nil {
		return fmt.Errorf("%.64s is neither a time nor Unix milliseconds: %w", text, err)
	}
	return nil
}
