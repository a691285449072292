package controller

import (
	"cmp"
	"fmt"
	"log/slog"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// adoptParallel is how many directories Adopt syncs at a time.
const adoptParallel = 16

// Adopt durably marks restored directories as the replicas that an image places on this broker. It is for use before the
// controller starts. If they are many, they will begin asleep, at the Raft index that indexOf returns.
// Of cfg it uses Self, Dir, DirID, FS, Sleep and Machine.
func Adopt(cfg Config, im *meta.Image, indexOf func(shard uint64) uint64) error {
	cfg = cfg.withDefaults()
	dirs := directory{fs: cfg.FS, root: cfg.Dir, self: cfg.Self, id: cfg.DirID}
	var specs []*spec
	for _, t := range im.Topics() {
		for i := range t.Partitions {
			if s := newSpec(t, protocol.Partition(i), cfg.Self); s != nil {
				specs = append(specs, s)
			}
		}
	}
	cfg.Machine.FS, cfg.Machine.Metrics = cfg.FS, cmp.Or(cfg.Machine.Metrics, fsm.NewMetrics(nil))
	cfg.Machine.Log = slog.New(slog.DiscardHandler) // The restore has logged each replica already.
	var group errgroup.Group
	group.SetLimit(adoptParallel)
	for _, s := range specs {
		group.Go(func() error {
			if len(specs) > cfg.Sleep.MaxEager && cfg.Sleep.permits(s, im) {
				if err := dirs.adoptAsleep(s, im, cfg.Machine, indexOf(s.shard)); err != nil {
					return fmt.Errorf("%s/%d: %w", s.topic, s.tp.Partition, err)
				}
			}
			return dirs.adopt(s)
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	_, err := dirs.scan() // It syncs the root.
	return err
}

// adoptAsleep writes the record of a restored replica. Only a running replica knows when it has work, so the record is
// due at once, and the replicas take turns in the background. Those with transactions, sessions or jobs come first.
//
// Unlike other records, it is synced, because the broker could not start all these replicas together.
func (d *directory) adoptAsleep(s *spec, im *meta.Image, cfg fsm.Config, index uint64) error {
	cfg.Dir, cfg.Partition = d.data(s.shard), s.tp
	m := fsm.New(cfg)
	if _, err := m.Open(nil); err != nil {
		return err
	}
	r := &record{Summary: partition.Summarise(m), Index: index, Due: 1, Settings: unknownSettings}
	if partition.HasOpenWork(m) {
		r.Due = 0
	}
	if s.config.QueueRetention {
		names := xslices.Map(im.Subscriptions(s.tp.Topic), func(sub meta.Subscription) string { return sub.Name })
		r.Summary.Queue = new(partition.QueueUsageOf(m, s.config.RetentionBytes, names))
	}
	if err := m.Close(); err != nil {
		return err
	}
	b, err := r.encode()
	if err != nil {
		return err
	}
	return d.writeSynced(filepath.Join(d.path(s.shard), recordFile), b)
}

func (d *directory) adopt(s *spec) error {
	if err := d.fs.RemoveAll(d.mark(s.shard)); err != nil { // An earlier timeline may have been removing the replica.
		return err
	}
	if err := d.write(filepath.Join(d.path(s.shard), identityFile), d.identity(s)); err != nil {
		return err
	}
	return d.fs.SyncDir(d.path(s.shard))
}
