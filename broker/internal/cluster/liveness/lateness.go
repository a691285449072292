package liveness

import "time"

const (
	// lateWindow is for how long a late broker is remembered, and lateOnes how many of them in that time mean that brokers come late now, and
	// not that one of them was held up.
	lateWindow = 10 * time.Second
	lateOnes   = 3
	// Who was silent for longer than lateHang times SilentAfter hung.
	lateHang = 2
	// lateFactor is how many times as long as what is usual now a silence has to last, at most lateMost times SilentAfter.
	lateFactor, lateMost = 3, 4
)

// lateness is how late brokers were that were heard again. On machines that have too much to do pings come late, and a leader that is taken for
// dead costs an election and all its clients a new way, of which there is even less to be had: so silence has to last longer there (Inv13). What
// is half of SilentAfter late counts already: when thousands of clients begin at the same moment, the next silence is the one that deposes.
type lateness struct {
	least time.Duration // Config.SilentAfter
	seen  []lateArrival
}

type lateArrival struct {
	at time.Time
	by time.Duration
}

// came takes in that a broker was heard again, or that this one runs again, after a silence.
func (l *lateness) came(now time.Time, silence time.Duration) {
	if silence < l.least/2 || silence > lateHang*l.least {
		return
	}
	l.seen = append(l.seen, lateArrival{now, silence})
	if len(l.seen) > 4*lateOnes {
		l.seen = l.seen[1:]
	}
}

// silent is how long a silence has to last to count: lateFactor times the longest of late, if there are enough of them.
func (l *lateness) silent(now time.Time) time.Duration {
	for len(l.seen) > 0 && now.Sub(l.seen[0].at) > lateWindow {
		l.seen = l.seen[1:]
	}
	if len(l.seen) < lateOnes {
		return l.least
	}
	longest := time.Duration(0)
	for _, s := range l.seen {
		longest = max(longest, s.by)
	}
	return min(lateFactor*longest, lateMost*l.least)
}
