package timetext

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// maxTimeBytes bounds the work that a request to the HTTP API can cause.
const maxTimeBytes = 128

var (
	errNotTime      = errors.New("expected a time like 2026-03-01T08:00:00Z or '2026-03-01 08:00 +01:00'")
	errNoZone       = errors.New("the time has no zone: add Z for UTC, or an offset, as in 2026-03-01T08:00:00+01:00")
	errYearLast     = errors.New("the order of day and month differs between countries: write the year first, as in 2026-03-01T08:00:00Z")
	errAbbreviation = errors.New("the abbreviation of a zone can have several meanings: write an offset, as in 2026-03-01T08:00:00+01:00")

	unixMilliseconds = regexp.MustCompile(`^\d{13}$`)
	yearLast         = regexp.MustCompile(`^\d\d?[./-]\d\d?[./-]\d\d`)
	// Go and JavaScript print the zone's name after the offset, and Java prints it in brackets.
	nameAfterOffset = regexp.MustCompile(`([+-]\d\d:?\d\d)( [A-Z]{3,5}| \(.*\)|\[.*\])$`)
	utc             = strings.NewReplacer("UTC+", "+", "UTC-", "-", "GMT+", "+", "GMT-", "-", "UTC", "Z", "GMT", "Z")

	// In these layouts, Z stands for the zone. A fraction may follow the seconds.
	layouts = []string{
		"2006-1-2T15:04:05Z", "2006-1-2 15:04:05Z", "2006-1-2T15:04Z", "2006-1-2 15:04Z", "2006-1-2 3:04:05 PMZ", "2006-1-2 3:04 PMZ",
		"20060102T150405Z", "Mon, 2 Jan 2006 15:04:05Z", "2 Jan 2006 15:04:05Z", "2 Jan 2006 15:04Z",
		"Mon Jan 2 15:04:05Z 2006", "Mon Jan 2 2006 15:04:05Z",
	}
	offsets = []string{"Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", " Z07"}
)

// ParseTime parses RFC 3339, its variants from ISO 8601 and SQL, the forms of HTTP and date(1), and Unix milliseconds.
// A time without a zone is in the given location, or is refused if that is nil. The error does not repeat the text.
func ParseTime(text string, location *time.Location) (time.Time, error) {
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return t, nil
	}
	if len(text) > maxTimeBytes {
		return time.Time{}, errNotTime
	}
	text = strings.ToUpper(strings.Join(strings.Fields(text), " "))
	text = strings.ReplaceAll(utc.Replace(nameAfterOffset.ReplaceAllString(text, "$1")), "/", "-")
	if unixMilliseconds.MatchString(text) {
		ms, err := strconv.ParseInt(text, 10, 64)
		return time.UnixMilli(ms), err
	}
	if t, ok := parseLayouts(text, offsets...); ok {
		return t, nil
	}
	for _, suffix := range []string{"", " 00:00"} {
		if t, ok := parseLayouts(text+suffix, ""); ok && location == nil {
			return time.Time{}, errNoZone
		} else if ok {
			return time.Date(t.Year(), t.Month(), t.Day(), t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), location), nil
		}
	}
	if _, ok := parseLayouts(text, " MST"); ok { // Go would take an abbreviation that it does not know for UTC
		return time.Time{}, errAbbreviation
	}
	if yearLast.MatchString(text) {
		return time.Time{}, errYearLast
	}
	return time.Time{}, errNotTime
}

func parseLayouts(text string, zones ...string) (time.Time, bool) {
	for _, layout := range layouts {
		for _, zone := range zones {
			if t, err := time.Parse(strings.Replace(layout, "Z", zone, 1), text); err == nil {
				return t, true
			}
		}
	}
	return time.Time{}, false
}
