package archiver

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol/wire"
)

// progressRequest asks for what has changed since an earlier progress.
type progressRequest struct {
	Epoch, Cut uint64
	Lease      time.Duration // that the broker needs

	WantsStandbyLease, Bound bool `json:",omitempty"`
}

// progress is what the coordinator tells the brokers.
type progress struct {
	Status wire.ArchiveStatus
	// Indexes has the archived index of each changed shard, or of all shards if Epoch is new. Epoch is 0 if none is known.
	Epoch   uint64
	Indexes map[uint64]uint64 `json:",omitempty"`
	Lease   time.Duration     // how much of it remains
	// Covered is the age of the time for [Archiver.Covered], or 0 if there is none.
	Covered    time.Duration `json:",omitempty"`
	Complete   completion    `json:",omitzero"`
	LeaseOrder leaseOrder    `json:",omitempty"`
	// Unproven says that the cluster may still turn out to be a copy.
	Unproven bool `json:",omitempty"`
}

// board holds what the coordinator shares with other goroutines, which must not wait for a round.
type board struct {
	mu       sync.Mutex
	state    *archive.State // nil until an archive of this cluster has been read
	epoch    uint64
	changed  map[uint64]uint64 // by shard, the cut at which its index last changed
	status   wire.ArchiveStatus
	complete completion

	roundErr, baseErr, pruneErr error
	horizon                     uint64 // the Cut.Oldest that the retention allows

	lost    []uint64 // the shards that an audit has found broken, until a round takes them
	lossErr error    // set until they are repaired

	leaseEnd    time.Time
	wantedLease time.Duration // by another broker, while the setting is being rolled out
	wantedAt    time.Time
	sites       otherSites
	covered     time.Time // see Archiver.Covered

	begun, succeeded uint64        // numbers of rounds
	waiting          int           // calls of awaitRound
	success          chan struct{} // closed and replaced when a round succeeds
}

func (b *board) with(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
}

func (b *board) setState(s *archive.State) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.state
	if s == nil || old == nil || s.Cut.Seq != old.Cut.Seq+1 || len(s.Cut.Removed) > 0 {
		b.epoch, b.changed, old = rand.Uint64()|1, map[uint64]uint64{}, &archive.State{}
	}
	b.state, b.status.Cut, b.status.CutTime, b.status.Excluded = s, 0, 0, nil
	if s == nil {
		b.horizon = 0
		return
	}
	excluded := map[string]bool{}
	for shard, g := range s.Groups {
		if g.Index != old.Groups[shard].Index {
			b.changed[shard] = s.Cut.Seq
		}
		if g.Excluded {
			excluded[g.Topic] = true
		}
	}
	b.status.Cut, b.status.CutTime, b.status.Excluded = s.Cut.Seq, uint64(s.Cut.TimeMs), slices.Sorted(maps.Keys(excluded))
}

func (b *board) progress(req *progressRequest) progress {
	b.mu.Lock()
	defer b.mu.Unlock()
	if req.Lease > 0 {
		b.wantedLease, b.wantedAt = req.Lease, time.Now()
	}
	p := progress{Status: b.status, Complete: b.complete, Epoch: b.epoch, Lease: max(0, time.Until(b.leaseEnd)), Indexes: map[uint64]uint64{}}
	if err := cmp.Or(b.roundErr, b.lossErr, b.baseErr, b.pruneErr); err != nil {
		p.Status.Error, p.Status.Foreign = err.Error(), errors.Is(err, errForeign)
	}
	p.Covered, p.LeaseOrder = b.coveredAge(), b.leaseOrder(req)
	if req.Epoch != b.epoch || req.Cut != b.status.Cut {
		for shard, seq := range b.changed {
			if req.Epoch != b.epoch || seq > req.Cut {
				p.Indexes[shard] = b.state.Groups[shard].Index
			}
		}
	}
	return p
}

// awaitRound waits for the success of a round that has not begun yet.
func (b *board) awaitRound(ctx context.Context, trigger func()) error {
	ctx, cancel := context.WithTimeout(ctx, flushLimit)
	defer cancel()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting++
	defer func() { b.waiting-- }()
	trigger()
	for earlier := b.begun; b.succeeded <= earlier; {
		if ctx.Err() != nil {
			return cmp.Or(b.roundErr, ctx.Err())
		}
		success := b.success
		b.mu.Unlock()
		select {
		case <-success:
		case <-ctx.Done():
		}
		b.mu.Lock()
	}
	return nil
}

// follower applies the coordinator's progress on one broker.
type follower struct {
	*Archiver
	known    progressRequest
	archived map[uint64]uint64 // by shard
	leaseEnd time.Time

	version raftnode.LedgerVersion
	ahead   map[uint64]uint64 // the last index of each local log that may be ahead of the archive
}

func (f *follower) run(ctx context.Context) {
	f.known.Lease = f.cfg.Lease
	for pause := retryPause; wait.For(ctx, pause); {
		status, err := f.refresh(ctx)
		if err != nil {
			status = *f.Status()
			status.Error = err.Error()
		}
		status.RetainedBytes = f.cfg.Ledger.Trim(func(shard uint64) uint64 { return f.archived[shard] }, f.cfg.BufferBytes)
		ahead := f.isAhead(status.Excluded)
		f.setStatus(status, ahead)
		switch leased := f.askedLease() > 0; {
		case leased && time.Until(f.leaseEnd) < f.askedLease()/2:
			pause = retryPause
		case leased || ahead:
			pause = wait.Aligned(roundEvery / 2)
		default:
			pause = wait.Aligned(roundEvery)
		}
	}
}

func (f *follower) refresh(ctx context.Context) (wire.ArchiveStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, pollLimit)
	defer cancel()
	asked := time.Now()
	f.known.WantsStandbyLease, f.known.Bound = f.standbyLease.wanted.Load(), f.standbyLease.bound.Load()
	resp, err := f.askCoordinator(ctx, &request{Progress: &f.known})
	if err != nil {
		return wire.ArchiveStatus{}, err
	}
	p := &resp.Progress
	if err := f.followLease(asked, p); err != nil {
		return wire.ArchiveStatus{}, err
	}
	f.noteCovered(asked, p.Covered)
	if p.Epoch == 0 { // a new coordinator has not read the archive yet
		last := f.Status()
		p.Status.Cut, p.Status.CutTime, p.Status.Excluded = last.Cut, last.CutTime, last.Excluded
		return p.Status, nil
	}
	if p.Status.Cut > 0 {
		if err := f.cfg.SetUsed(); err != nil {
			return wire.ArchiveStatus{}, err
		}
		f.writer.CompareAndSwap(false, !p.Unproven)
	}
	if p.Epoch != f.known.Epoch {
		f.archived, f.version = map[uint64]uint64{}, raftnode.LedgerVersion{}
	}
	maps.Copy(f.archived, p.Indexes)
	f.mu.Lock()
	f.complete = cmp.Or(p.Complete, f.complete)
	f.mu.Unlock()
	f.known.Epoch, f.known.Cut = p.Epoch, p.Status.Cut
	return p.Status, nil
}

// extendLease counts from the moment of asking, so neither a late answer nor a wrong clock lengthens the lease.
func (f *follower) extendLease(asked time.Time, remaining time.Duration) {
	if end := asked.Add(min(remaining, f.askedLease())); end.After(asked) && end.After(f.leaseEnd) {
		if f.leaseEnd = end; f.cfg.OnLease != nil {
			f.cfg.OnLease(end)
		}
	}
}

// isAhead reports whether a local replica has applied something that the archive lacks.
func (f *follower) isAhead(excluded []string) bool {
	r := f.cfg.Ledger.Report(f.version)
	if r.Version.Epoch != f.version.Epoch {
		f.ahead = map[uint64]uint64{}
	}
	f.version = r.Version
	for shard, log := range r.Logs {
		f.ahead[shard] = log.Last.Index
	}
	for _, name := range excluded {
		if t, ok := f.cfg.Meta.Image().TopicNamed(name); ok {
			for i := range t.Partitions {
				delete(f.ahead, t.Partitions[i].Shard)
			}
		}
	}
	for shard, last := range f.ahead {
		if last <= f.archived[shard] {
			delete(f.ahead, shard)
		} else if applied, _ := f.cfg.Ledger.Applied(shard); applied > f.archived[shard] {
			return true
		}
	}
	return false
}

func (f *follower) setStatus(s wire.ArchiveStatus, ahead bool) {
	now := time.Now()
	cut := now.Add(-max(0, f.cfg.Now().Sub(time.UnixMilli(int64(s.CutTime)))))
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case !ahead:
		f.behind = time.Time{}
	case f.behind.IsZero():
		f.behind = now
	case s.CutTime != f.status.CutTime && cut.After(f.behind):
		f.behind = cut
	}
	if f.status, f.failing = s, cmp.Or(f.failing, now); s.Error == "" {
		f.failing = time.Time{}
	}
}
