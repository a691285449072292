package console

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline/trunkline/cmd/internal/phrase"
)

// decodeBody takes the JSON in the body of a request.
func decodeBody(r *http.Request, into any) error {
	dec := json.NewDecoder(r.Body)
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

// searchMatcher returns a function that reports whether one of some texts has ?search in it.
func searchMatcher(r *http.Request) func(...string) bool {
	search := strings.ToLower(strings.TrimSpace(r.FormValue("search")))
	return func(texts ...string) bool {
		return slices.ContainsFunc(texts, func(t string) bool { return strings.Contains(strings.ToLower(t), search) })
	}
}

// pageSize is how many topics, subscriptions, transactions, keys or objects a response has.
const pageSize = 50

// page returns the part of a list that begins with number from.
func page[T any](all []T, from int) []T {
	all = all[min(from, len(all)):]
	return all[:min(len(all), pageSize)]
}
