package partition

import (
	"sync/atomic"
	"time"
)

// StartClock remembers what the wall clock showed settleTime after the start of a broker, when running replicas date their
// segments for the last time. A replica that wakes later goes by that time too, so a clock that has been set forward
// since deletes nothing. It is safe for concurrent use.
type StartClock struct {
	started time.Time
	origin  atomic.Pointer[time.Time] // the wall time of started; nil until it is settled
}

// NewStartClock returns the clock of a broker that starts now.
func NewStartClock() *StartClock { return &StartClock{started: time.Now()} }

// Observe must be called periodically with the time that the brokers agree on.
func (c *StartClock) Observe(wall time.Time) {
	if up := time.Since(c.started); up >= settleTime && c.origin.Load() == nil {
		c.origin.Store(new(wall.Round(0).Add(-up)))
	}
}

// Carryover returns that of a replica which has not run since the start.
func (c *StartClock) Carryover() *Carryover { return &Carryover{started: c.started} }

func (c *StartClock) earliest(wall time.Time) time.Time {
	if origin := c.origin.Load(); origin != nil {
		if trusted := origin.Add(time.Since(c.started)); trusted.Before(wall) {
			return trusted
		}
	}
	return wall
}
