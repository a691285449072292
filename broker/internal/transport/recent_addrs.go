package transport

import (
	"net/netip"
	"time"
)

const (
	// retryAge is how many times a handshake's timeout a Retry's token counts in quic-go.
	retryAge = 2
	// maxRecent bounds the addresses of each of the two generations, 32 bytes each beside what a map takes.
	maxRecent = 1 << 16
)

// recentAddrs remembers addresses for at least age, or until maxRecent others have come. It is not safe for concurrent use.
type recentAddrs struct {
	age       time.Duration
	since     time.Time // when now began
	now, last map[netip.AddrPort]struct{}
}

func newRecentAddrs(age time.Duration) *recentAddrs { return &recentAddrs{age: age} }

func (r *recentAddrs) add(a netip.AddrPort, at time.Time) {
	if r.now == nil || at.Sub(r.since) >= r.age || len(r.now) == maxRecent {
		r.now, r.last, r.since = make(map[netip.AddrPort]struct{}), r.now, at
	}
	r.now[a] = struct{}{}
}

// fresh is has for an address that was added a few ages ago at most.
func (r *recentAddrs) fresh(a netip.AddrPort, at time.Time) bool {
	return at.Sub(r.since) < 2*r.age && r.has(a)
}

func (r *recentAddrs) has(a netip.AddrPort) bool {
	_, now := r.now[a]
	_, last := r.last[a]
	return now || last
}
