package fairshare

import "sync/atomic"

const (
	// readShare is the part of their unlimited rate that the readers that are behind always keep, together.
	readShare = 0.5
	// readsPerPublish is how many bytes those readers may always read for each byte that is published. Appending and
	// replicating a byte costs several times as much as reading it, so fewer reads are not what overloads a broker.
	readsPerPublish = 4
	// minReadRate is the rate, in bytes per second, below which they are not limited.
	minReadRate = 4 << 20
	// In each tick, their limit falls by the first factor if the broker is overloaded. It rises by the second if the broker
	// has not been for a window. The rise is slow, because publishers are delayed each time that it goes too far.
	readDecrease, readIncrease = 0.7, 1.03
)

// readLimit limits the readers that are behind.
type readLimit struct {
	limiter limiter[string] // by account
	active  atomic.Bool
	total   atomic.Int64 // bytes that they have read

	// The following belong to the scheduler's goroutine.
	history   history // of total
	unlimited float64 // their highest rate since just before the limit began
	limit     float64 // 0 if there is none
}

// adjust sets the limit, given the bytes per second that are appended to the partitions that this broker leads.
func (r *readLimit) adjust(m *moment, overloaded bool, published float64) {
	r.history.add(r.total.Load())
	rate := r.history.growth() / m.seconds
	r.unlimited = max(r.unlimited, rate)
	least := max(readShare*r.unlimited, readsPerPublish*published, minReadRate)
	switch {
	case r.limit == 0 && overloaded && published > 0 && rate > least:
		r.limit = max(rate*readDecrease, least)
	case r.limit == 0 || published == 0 || rate < r.limit/2: // one side has finished, or something else limits the readers
		r.limit, r.unlimited = 0, 0
	case overloaded:
		r.limit = max(r.limit*readDecrease, least)
	case !m.overloaded:
		r.limit = max(r.limit*readIncrease, least)
	}
	if r.active.Swap(r.limit > 0) || r.limit > 0 {
		r.limiter.setRate(r.limit)
	}
}
