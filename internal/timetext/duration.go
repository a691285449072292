// Package timetext parses durations and times as people write them, for flags, configuration files and the HTTP API.
package timetext

import (
	"errors"
	"math"
	"regexp"
	"strings"
	"time"
)

var (
	errNotDuration = errors.New("expected a number and a unit (ms, s, m, h, d or w), like 30s or 7d")
	errTooLong     = errors.New("the duration is longer than 292 years")

	durationTerm = regexp.MustCompile(`^(\d+\.?\d*|\.\d+) ?(ns|[uµμ]s|ms|[smhdw]) ?`)
	hoursIn      = map[string]int{"d": 24, "w": 7 * 24}
)

// ParseDuration is [time.ParseDuration] with two more units: d is 24 hours, and w is 7 days. The error does not repeat
// the text.
func ParseDuration(text string) (time.Duration, error) {
	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	rest, negative := strings.CutPrefix(text, "-")
	var sum time.Duration
	for more := true; more; more = rest != "" {
		term := durationTerm.FindStringSubmatch(rest)
		if term == nil {
			return 0, errNotDuration
		}
		unit, factor := term[2], 1
		if hours, long := hoursIn[unit]; long {
			unit, factor = "h", hours
		}
		d, err := time.ParseDuration(term[1] + unit)
		if err != nil || d > (math.MaxInt64-sum)/time.Duration(factor) {
			return 0, errTooLong
		}
		sum, rest = sum+d*time.Duration(factor), rest[len(term[0]):]
	}
	if negative {
		return -sum, nil
	}
	return sum, nil
}
