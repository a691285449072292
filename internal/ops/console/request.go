package console

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trunkline/trunkline/internal/ops/jsonrecord"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

// maxBodyTokens allows each record of the largest batch a hundred.
const maxBodyTokens = 100 * maxBatchRecords

// decodeBody takes the JSON in the body of a request.
func decodeBody(r *http.Request, into any) error {
	body, err := readBody(r)
	if err != nil {
		return err
	}
	return decodeJSON(body, into)
}

func readBody(r *http.Request) ([]byte, error) {
	body, err := io.ReadAll(r.Body)
	if large, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, bodyTooLarge(large.Limit)
	} else if err != nil {
		return nil, badRequestf("invalid body: %w", err)
	}
	return body, nil
}

func decodeJSON(body []byte, into any) error {
	// Only a leading byte-order mark is removed from UTF-8, because a record may contain others.
	if body = bytes.TrimPrefix(body, []byte("\ufeff")); !utf8.Valid(body) {
		return badRequestf("the body is not UTF-8: convert it, and put binary data into value_base64")
	}
	if jsonrecord.HasMoreTokens(body, maxBodyTokens) {
		return badRequestf("the body has more than %d JSON names, values and brackets", maxBodyTokens)
	}
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields()
	var kind *json.UnmarshalTypeError
	switch err := dec.Decode(into); {
	case errors.Is(err, io.EOF):
		return badRequestf("the body is empty: it must be a JSON object")
	case errors.As(err, &kind) && kind.Field != "":
		return badRequestf("%s cannot be %s", kind.Field, kind.Value)
	case errors.As(err, &kind):
		return badRequestf("the body must be one JSON object, not a JSON %s", kind.Value)
	case err != nil:
		return badRequestf("invalid body: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return badRequestf("the body has extra data after the JSON object")
	}
	return nil
}

func bodyTooLarge(limit int64) error {
	return badRequestf("the body is too large: the limit is %d bytes", limit)
}

// millis is a duration that JSON gives in milliseconds.
type millis time.Duration

// maxMillis is 200 years. Not much more would overflow, and could become a retention of a moment.
const maxMillis = 200 * 365 * 24 * 3600_000

// UnmarshalJSON implements json.Unmarshaler.
func (m *millis) UnmarshalJSON(text []byte) error {
	var n int64
	if err := json.Unmarshal(text, &n); err != nil || n < 0 || n > maxMillis {
		return fmt.Errorf("%.40s is not a number of milliseconds from 0 to 200 years", text)
	}
	*m = millis(time.Duration(n) * time.Millisecond)
	return nil
}

// MarshalJSON implements json.Marshaler.
func (m millis) MarshalJSON() ([]byte, error) { return json.Marshal(time.Duration(m).Milliseconds()) }

// intParam reads a parameter that is at least 0.
func intParam(r *http.Request, name string, otherwise int) (int, error) {
	text := r.FormValue(name)
	if text == "" {
		return otherwise, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 {
		return 0, badRequestf("%s: %q is not a whole number of at least 0", name, text)
	}
	return n, nil
}

// parseID decodes the percent-encoded ID of a transaction or an MQTT session.
func parseID(text string) (string, error) {
	id, err := phrase.UnescapeID(text)
	switch {
	case err != nil:
		return "", badRequestf("id: %w", err)
	case id == "":
		return "", badRequestf("id is missing")
	}
	return id, nil
}

// boolParam reads a parameter that is false by default.
func boolParam(r *http.Request, name string) (bool, error) {
	on, err := strconv.ParseBool(cmp.Or(r.FormValue(name), "false"))
	if err != nil {
		return false, badRequestf("%s must be true or false", name)
	}
	return on, nil
}

// chooseParam returns the choice that a parameter names. The choice "" is the default.
func chooseParam[T any](name, value string, choices map[string]T) (T, error) {
	choice, known := choices[value]
	if !known {
		return choice, badRequestf("%s: %.40q is not one of %s", name, value, strings.Join(slices.Sorted(maps.Keys(choices))[1:], ", "))
	}
	return choice, nil
}
