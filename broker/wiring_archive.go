package broker

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backup/archiver"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// openArchiver creates the archiver, if there is an archive. The store is not contacted, so it cannot prevent a start.
func (b *Broker) openArchiver(context.Context) error {
	c := b.cfg.Archive
	if c.URL == "" {
		return nil
	}
	location := c.location()
	b.archiver = archiver.New(archiver.Config{
		Self: b.cfg.Broker, Cluster: b.cfg.Cluster, Site: c.Site, Archive: b.archive, Location: location,
		Retention: c.Retention, Interval: c.Interval, BufferBytes: uint64(c.Buffer), Exclude: c.excluded(), Lease: c.Lease,
		Meta: b.meta, Ledger: b.node.Ledger(), Machine: b.machineOf, End: b.endOf, Visit: b.visitShard, Diverged: b.shardDiverged,
		OnLease: b.gate.Extend, OnBound: b.leaseBinder(), Bound: b.isBoundByStandby(), OnFenced: b.onFenced,
		SealedFor: func(ctx context.Context) (string, []uint64) { return b.active.Load().SealedFor(ctx) },
		Fences:    func() []string { return b.dir.Identity().Site.Fences },
		Used:      func() bool { return b.dir.Identity().Site.Location == location }, SetUsed: func() error { return b.dir.RecordLocation(location) },
		Saved: b.savedArchiveStatus(), Save: func(status []byte) error { return b.dir.WriteFile(archiveStatusFile, status) },
		OnCopy: func(reason string) { b.fail(b.dir.MarkCopy(reason)) },
		Call:   b.net.Call, Alive: b.aliveOrSelf, Now: b.detector.Now, Steady: b.detector.Steady, Log: b.log, Registerer: b.reg,
	})
	b.archiving.Store(true)
	return nil
}

const archiveStatusFile = "archive-status.json"

// savedArchiveStatus ignores errors, because the file only improves the reports of an outage.
func (b *Broker) savedArchiveStatus() []byte {
	status, _ := b.cfg.machine.FS.ReadAll(b.dir.File(archiveStatusFile))
	return status
}

func (b *Broker) machineOf(shard uint64) *fsm.Machine {
	tp, _ := b.controller.PartitionOf(shard)
	if p, ok := b.controller.Get(tp); ok {
		return p.FSM()
	}
	return nil
}

func (b *Broker) endOf(shard uint64) (next protocol.Offset) {
	tp, _ := b.controller.PartitionOf(shard)
	if m := b.machineOf(shard); m != nil {
		_, next = m.Bounds()
	} else if s, sleeps := b.controller.Sleeping(tp); sleeps {
		next = s.Next
	}
	return next
}

func (b *Broker) visitShard(ctx context.Context, shard uint64) (leave func()) {
	tp, _ := b.controller.PartitionOf(shard)
	return b.controller.Visit(ctx, tp)
}

func (b *Broker) shardDiverged(shard uint64) bool {
	if shard == raftnode.MetaShard {
		return b.comparer.Diverged(meta.Metadata)
	}
	tp, ok := b.controller.PartitionOf(shard)
	return ok && b.comparer.Diverged(tp)
}

// onCall answers another broker's archiver. The network accepts calls before the local one exists.
func (b *Broker) onCall(request []byte) []byte {
	switch {
	case b.cfg.Archive.URL == "":
		return archiver.Refusal("it has no archive.url")
	case !b.archiving.Load():
		return archiver.Refusal("it is starting")
	}
	return b.archiver.Answer(b.ctx, request)
}

// deletionWait is how long the deletion of a topic waits for a cut. Released clients abandon an attempt after 5 s, and
// the deletion has to be committed and answered before that.
const deletionWait = 4 * time.Second

// archiveBeforeDelete gives a topic's last records a cut.
func (b *Broker) archiveBeforeDelete(ctx context.Context) (excluded []string, _ error) {
	if b.archiver == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*deletionWait) // Flush takes half of it
	defer cancel()
	return b.archiver.FlushExcluding(ctx)
}

// archiveBeforeStop completes the archive while there still is a majority, in case the whole cluster is being stopped.
func (b *Broker) archiveBeforeStop(ctx context.Context) {
	if b.archiver != nil {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // Flush takes half of it
		defer cancel()
		_ = b.archiver.Flush(ctx) // the other brokers or the next start continue
	}
}

func (b *Broker) fillArchive(s *wire.ClusterStatus, t meta.Timeline) {
	if b.archiver != nil {
		s.Archive = b.archiver.Status()
	}
	s.RetentionPaused = t.RetentionPaused
	if t.LostSinceMs > 0 {
		s.RecoveredAt, s.LostSince = uint64(t.RecoveredMs), uint64(t.LostSinceMs)
	}
}

func (b *Broker) lastRecovery() state.Timeline {
	t := b.meta.Image().Timeline
	return state.Timeline{Forced: true, Generation: t.Generation, OffsetBase: t.OffsetBase, TimeMs: t.RecoveredMs, LostSinceMs: t.LostSinceMs}
}

// reservationLease implements the field Lease of partition.Config.
func (b *Broker) reservationLease() (lease time.Duration, covered time.Time) {
	if b.archiving.Load() {
		return b.archiver.Lease(), b.archiver.Covered()
	}
	if b.isBoundByStandby() {
		return archiver.StandbyLease, covered
	}
	return b.cfg.Archive.Lease, covered
}
