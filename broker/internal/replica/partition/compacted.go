package partition

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// sweepInterval is the shortest time between two runs of the sweeper, and so how late a key usually expires.
	sweepInterval = 100 * time.Millisecond
	// backlogInterval replaces it while more keys are due than one command deletes.
	backlogInterval = 5 * time.Millisecond
	// scanPause times the duration of the search for the next sweep passes before the next search. That search is slow
	// when many keys with a time to live have just been overwritten.
	scanPause = 10
	// sweepRetry is the wait after a failure, or while the brokers do not agree on the time.
	sweepRetry = time.Second
	// maxSweepWait bounds the wait for a sweep that is due later, because the clock may be set forward meanwhile.
	maxSweepWait = time.Minute
	// noSweep is the wait if nothing is scheduled for deletion.
	noSweep time.Duration = -1
)

// SetCompaction takes the place of SetRetention if the topic is a bucket. It must be called before the replica first
// leads, and again when the settings change. The leader replicates keys, and drops segments that are older than lagMs.
func (p *Partition) SetCompaction(keys keyindex.Config, lagMs uint64) {
	p.keys.Store(&keys)
	p.setLimits(lagMs, topicrules.TailLimit(keys.MaxBytes))
	p.wakeSweeper()
}

// compactionLag returns the lag of a bucket, and 0 for any other partition.
func (p *Partition) compactionLag() time.Duration {
	if keys := p.keys.Load(); keys == nil || keys.Mode != keyindex.Bucket {
		return 0
	}
	return time.Duration(p.maintenance.maxAgeMs.Load()) * time.Millisecond
}

// keysChange returns the operation that gives the key index its current settings, if it needs one.
func (p *Partition) keysChange() (state.Op, bool) {
	want, has := p.keys.Load(), p.fsm.KeySummary()
	switch {
	case want == nil && has.Mode == keyindex.Log:
		has.Mode = keyindex.Paused
		return state.KeysConfigure(has.Config), true
	case want == nil, want.Mode == keyindex.Bucket && has.Mode != keyindex.Bucket: // this broker's metadata is behind
		return state.Op{}, false
	case has.Compacted && has.Config == *want:
		return state.Op{}, false
	}
	return state.KeysConfigure(*want), true
}

// queueKeysChange makes new settings of the key index precede the write that the caller queues next. The sweeper alone
// would apply them a moment later, and a transaction that began meanwhile would follow the old rules until it ends.
func (p *Partition) queueKeysChange() error {
	want := p.keys.Load()
	if want == nil {
		return nil
	}
	o, needed := p.keysChange()
	if !needed {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	t := p.term
	if t == nil || t.epoch == 0 || t.queuedKeys.Load() == want { // configureKeys precedes the first epoch's writes
		return nil
	}
	err := p.enqueue(op{Op: o, reply: func(state.Result, error) { t.queuedKeys.CompareAndSwap(want, nil) }})
	if err == nil {
		t.queuedKeys.Store(want)
	}
	return err
}

// configureKeys brings the settings of the key index up to date in an epoch that does not serve yet, and reports
// whether that succeeded. A single append before it would leave a bucket without an index for ever.
func (p *Partition) configureKeys(epoch protocol.Epoch, halt <-chan struct{}) bool {
	o, needed := p.keysChange()
	if !needed {
		return true
	}
	var b state.Builder
	p.stamp(&b, epoch)
	b.Add(o)
	proposal, err := p.cfg.Node.Propose(p.cfg.Shard, b.Bytes())
	if err != nil {
		return false
	}
	expire := time.NewTimer(p.cfg.ProposalTimeout)
	defer expire.Stop()
	r, ok := proposal.Wait(halt, expire.C)
	if !ok || r.Outcome != raftnode.Committed || r.Value != state.ValueOK {
		return false
	}
	if err := state.ParseResult(r.Data, 0).Err(o); err != nil {
		p.log.Error("the topic is compacted, but the partition cannot get a key index", "err", err)
		return false
	}
	return true
}

// sweeper schedules the leader's work on the key index: cleaning, deleting what has expired, and applying new settings.
// It runs after commands were applied and when a deletion is due. Otherwise it has neither a timer nor a goroutine.
// Partition.mu guards it, and its times are values of Partition.age.
type sweeper struct {
	timer     *time.Timer // nil unless a run is scheduled
	at        time.Duration
	notBefore time.Duration
	running   bool
	again     bool // the index may have changed since the current run read it
}

func (s *sweeper) stop() {
	if s.timer != nil {
		s.timer.Stop()
	}
}

// wakeSweeper makes the sweeper run as soon as its throttle allows, if this replica leads a compacted partition.
func (p *Partition) wakeSweeper() {
	if p.keys.Load() == nil && !p.fsm.Compacted() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if t := p.term; t != nil && t.epoch != 0 {
		p.scheduleSweep(t, 0)
	}
}

// scheduleSweep makes the sweeper run after wait, unless it will run sooner. The caller holds p.mu.
func (p *Partition) scheduleSweep(t *term, wait time.Duration) {
	s, now := &t.sweeper, p.age()
	switch at := max(now+wait, s.notBefore); {
	case s.running:
		s.again = true
	case s.timer == nil:
		s.at, s.timer = at, time.AfterFunc(at-now, func() { p.runSweeper(t) })
	case at < s.at && s.timer.Stop(): // if Stop fails, the run is about to begin
		s.at = at
		s.timer.Reset(at - now)
	}
}

func (p *Partition) runSweeper(t *term) {
	s := &t.sweeper
	p.mu.Lock()
	if t.stopped {
		p.mu.Unlock()
		return
	}
	s.timer, s.running, s.again = nil, true, false
	p.wg.Add(1)
	p.mu.Unlock()
	defer p.wg.Done()

	wait, pause, err := p.sweep()
	if err != nil {
		wait, pause = 0, sweepRetry
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	s.running, s.notBefore = false, p.age()+pause
	if t.stopped {
		return
	}
	if err != nil && !errors.Is(err, protocol.ErrNoQuorum) {
		p.log.Warn("compacting the partition failed", "err", err)
	}
	if s.again {
		wait = 0
	}
	if wait != noSweep {
		p.scheduleSweep(t, wait)
	}
}

// sweep is one run of the sweeper. It returns how long it is until the next deletion, and how long the sweeper must
// pause even if something happens sooner.
func (p *Partition) sweep() (wait, pause time.Duration, err error) {
	ctx, cancel := context.WithTimeout(p.ctx, p.cfg.PendingTimeout)
	defer cancel()
	if o, needed := p.keysChange(); needed {
		if _, err := p.Do(ctx, o); err != nil {
			return 0, 0, err
		}
	}
	switch {
	case p.changesMode():
		return 0, sweepRetry, nil
	case !p.fsm.Compacted(), p.fsm.Held():
		return noSweep, sweepInterval, nil
	}
	more, err := p.backfill(ctx)
	if err == nil {
		wait, pause, err = p.sweepIfDue(ctx)
	}
	switch {
	case more && p.diskLow.Load():
		wait, pause = 0, min(pause, sweepRetry)
	case more:
		wait, pause = 0, backlogInterval
	}
	return wait, pause, err
}

// sweepIfDue is sweep for an index that has its settings.
func (p *Partition) sweepIfDue(ctx context.Context) (wait, pause time.Duration, err error) {
	begun, now := p.age(), p.now()
	due, err := p.nextSweep()
	pause = max(sweepInterval, scanPause*(p.age()-begun))
	switch {
	case err != nil || due == keyindex.Never:
		return noSweep, pause, err
	case due > now:
		return time.Duration(min(due-now, maxSweepWait.Milliseconds())) * time.Millisecond, pause, nil
	case !p.timeKnown(): // a wrong clock would delete keys on all replicas
		return 0, sweepRetry, nil
	}
	r, err := p.Do(ctx, state.KeysExpire())
	if err != nil {
		return 0, 0, err
	}
	if r.A > 0 {
		failpoint.Hit("keysExpired")
	}
	p.metrics.expired.Add(float64(r.A))
	if due, err = p.nextSweep(); due <= now {
		pause = backlogInterval
	}
	return 0, pause, err
}

func (p *Partition) nextSweep() (due int64, err error) {
	first, _ := p.fsm.LogicalBounds()
	err = p.fsm.ViewKeys(func(v *keyindex.View) (err error) {
		if v.Mode == keyindex.Bucket {
			due, err = v.NextSweep()
		} else {
			due, err = v.NextLogSweep(first)
		}
		return err
	})
	return due, err
}
