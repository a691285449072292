package archiver

import (
	"cmp"
	"sync/atomic"
	"time"
)

// A broker without Config.Lease takes StandbyLease while another site exists. It first asks for that lease, and depends
// on it only once it has got it, so that clients notice nothing. From then on it is bound, also after a restart, until a
// coordinator has found no other site, and has published a cut that promises no lease.

// StandbyLease outlasts the usual interruptions of a store, and is also how long a forced promotion waits.
const StandbyLease = 30 * time.Second

// standbyLease is a broker's part in that. The follower changes it.
type standbyLease struct{ wanted, bound atomic.Bool }

// leaseOrder is what the coordinator tells the brokers about StandbyLease.
type leaseOrder string

const (
	leaseAsk     leaseOrder = "ask"
	leaseBind    leaseOrder = "bind" // another broker is bound, which this one may have missed
	leaseRelease leaseOrder = "release"
)

// otherSites is what the coordinator knows about them. The board's mutex guards it.
type otherSites struct {
	exist, absent bool      // both are false until the store has been read
	bound         bool      // some broker is
	wantedAt      time.Time // when a broker last asked for StandbyLease
}

// Lease returns the lease without which this broker does not serve, or 0.
func (a *Archiver) Lease() time.Duration {
	if a.standbyLease.bound.Load() {
		return StandbyLease
	}
	return a.cfg.Lease
}

// askedLease returns the lease that this broker asks for, or 0.
func (a *Archiver) askedLease() time.Duration {
	if a.standbyLease.wanted.Load() {
		return StandbyLease
	}
	return a.cfg.Lease
}

// leaseForStandbys returns StandbyLease if the next cut must grant it. The caller holds the board's mutex.
func (c *coordinator) leaseForStandbys() time.Duration {
	sites := &c.board.sites
	if wanted := c.standbyLease.wanted.Load() || time.Since(sites.wantedAt) < StandbyLease; wanted && !sites.absent {
		return StandbyLease
	}
	return 0
}

// mustRelease reports whether the next cut, which grants the given lease, is needed to end StandbyLease.
func (c *coordinator) mustRelease(lease time.Duration) (due bool) {
	c.board.with(func() { due = c.board.sites.absent && lease == 0 && c.state.Cut.LeaseMs > 0 })
	return due
}

// leaseOrder notes a broker's request, and answers it. The caller holds the board's mutex.
func (b *board) leaseOrder(req *progressRequest) leaseOrder {
	if req.WantsStandbyLease {
		b.sites.wantedAt = time.Now()
	}
	b.sites.bound = (b.sites.bound || req.Bound) && !b.sites.absent
	switch {
	case b.sites.absent && b.state != nil && b.state.Cut.LeaseMs == 0:
		return leaseRelease
	case b.sites.bound:
		return leaseBind
	case b.sites.exist:
		return leaseAsk
	}
	return ""
}

// followLease applies the answer to a request that was made at a time.
func (f *follower) followLease(asked time.Time, p *progress) error {
	own := &f.standbyLease
	if f.cfg.OnBound != nil && p.LeaseOrder != "" {
		own.wanted.Store(p.LeaseOrder != leaseRelease)
	}
	f.extendLease(asked, p.Lease)
	bound := own.wanted.Load() && cmp.Or(own.bound.Load(), p.LeaseOrder == leaseBind, time.Until(f.leaseEnd) > 0)
	if bound == own.bound.Load() {
		return nil
	}
	if err := f.cfg.OnBound(bound); err != nil {
		return err
	}
	own.bound.Store(bound)
	return nil
}
