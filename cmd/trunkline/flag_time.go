package main

import (
	"fmt"
	"time"

	"github.com/trunkline/trunkline/internal/timetext"
)

// parseTime reads an age, or a time, which is local unless it names a zone.
func parseTime(now time.Time, text string) (time.Time, error) {
	if age, err := timetext.ParseDuration(text); err == nil && age >= 0 {
		return now.Add(-age), nil
	}
	t, err := timetext.ParseTime(text, time.Local)
	if err != nil {
		return t, fmt.Errorf("%q is neither a time nor an age like 90m or 7d: %w", text, err)
	}
	return t, nil
}
