package main

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"time"
)

// longDuration is the value of a flag for long durations, which may be in days and weeks too.
type longDuration time.Duration

var daysAndWeeks = regexp.MustCompile(`^(?:(\d+)w)?(?:(\d+)d)?(.*)$`)

// Set implements pflag.Value.
func (d *longDuration) Set(text string) error {
	const day = 24 * time.Hour
	parts := daysAndWeeks.FindStringSubmatch(text)
	long := 0.0
	for i, unit := range []time.Duration{7 * day, day} {
		n, _ := strconv.ParseFloat("0"+parts[i+1], 64) // the expression lets only digits through
		long += n * float64(unit)
	}
	rest := time.Duration(0)
	if parts[3] != "" || len(parts[1])+len(parts[2]) == 0 {
		var err error
		if rest, err = time.ParseDuration(parts[3]); err != nil {
			return fmt.Errorf("expected a number and a unit (s, m, h, d or w), like 7d")
		}
	}
	if long+float64(rest) >= math.MaxInt64 {
		return fmt.Errorf("the duration is longer than 292 years")
	}
	*d = longDuration(time.Duration(long) + rest)
	return nil
}

// String implements pflag.Value.
func (d *longDuration) String() string { return time.Duration(*d).String() }

// Type implements pflag.Value.
func (d *longDuration) Type() string { return "duration" }

// parseTime reads a time, or how long it is ago.
func parseTime(now time.Time, text string) (time.Time, error) {
	var ago longDuration
	if err := ago.Set(text); err == nil && ago >= 0 {
		return now.Add(-time.Duration(ago)), nil
	}
	if t, ok := parseDateTime(text); ok {
		return t, nil
	}
	return time.Time{}, fmt.Errorf("%q is neither a time, like 2026-03-01T08:00:00Z or '2026-03-01 08:00' (local), nor a duration, like 90m or 7d", text)
}

// parseDateTime reads a time, which is local unless it names a zone.
func parseDateTime(text string) (time.Time, bool) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02 15:04:05", "2006-01-02T15:04", "2006-01-02 15:04", time.DateOnly} {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}
