package world

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/protocol"
)

// observeBackup records how far the archive reaches while a broker is not ready, if the others are a majority.
func (w *world) observeBackup() {
	shrunk := locked(w, func() int { return w.history.ShrunkTo })
	tooSmall := w.config.Int("brokers") < 3 || shrunk > 0 && shrunk < 3
	if tooSmall || !slices.ContainsFunc(w.liveNodes(), func(n *node) bool { return !n.ready() }) {
		return
	}
	ctx, cancel := context.WithTimeout(w.ctx, time.Second)
	defer cancel()
	topics, err := w.operator.Admin().ListTopics(ctx)
	cut, cutErr := w.archiveIn(&w.store).Latest(ctx)
	if err != nil || cutErr != nil {
		return
	}
	b := model.Backup{At: w.now(), Cut: w.timeOf(cut.TimeMs)}
	for _, t := range topics {
		b.Offline = b.Offline || slices.ContainsFunc(t.Partitions, w.isOffline)
	}
	brokers, _ := w.operator.Admin().ClusterStatus(ctx) // Without an answer, nothing excuses the archive.
	for _, s := range brokers {
		b.Transaction = b.Transaction || s.Archive != nil && strings.Contains(s.Archive.Error, "could tear a transaction")
	}
	w.update(func() { w.history.Backups = append(w.history.Backups, b) })
}

// isOffline reports whether the ready brokers have no majority of a partition's replicas.
func (w *world) isOffline(p client.TopicPartition) bool {
	ready := 0
	for _, n := range w.liveNodes() {
		if n.ready() && slices.Contains(p.Replicas, protocol.BrokerID(n.id)) {
			ready++
		}
	}
	return 2*ready <= len(p.Replicas)
}

// storeWithout returns a copy of the store that lacks one object.
func (c *call) storeWithout(omitted string) (_ *objectstoretest.Memory, err error) {
	copied := new(objectstoretest.Memory)
	for _, name := range c.store.Names("") {
		if data, missing := c.store.Get(c.ctx, name, 0, 0); missing == nil && name != omitted {
			err = errors.Join(err, copied.Put(c.ctx, name, data))
		}
	}
	return copied, err
}

// afterMishap returns a copy of the store in which one object is lost or damaged. Nothing can reveal the loss of a cut that
// has just been written, so it spares the latest unless the operator names a time.
func (c *call) afterMishap(r *model.Restore) (_ *objectstoretest.Memory, spoiled bool, _ error) {
	names := c.store.Names("")
	if head, _ := c.archiveIn(&c.store).Head(c.ctx); !r.Named && c.Text("object") == "lost" {
		names = slices.DeleteFunc(names, func(name string) bool { return name == archive.CutName(head) })
	}
	if len(names) < 2 {
		return &c.store, false, nil
	}
	name := names[rand.N(len(names))]
	data, _ := c.store.Get(c.ctx, name, 0, 0)
	copied, err := c.storeWithout(name)
	if c.tracef("the object %s is %s", name, c.Text("object")); c.Text("object") == "damaged" && len(data) > 0 {
		data = slices.Clone(data)
		data[rand.N(len(data))] ^= 1
		err = errors.Join(err, copied.Put(c.ctx, name, data))
	}
	return copied, true, err
}

// afterLifecycle returns the store as a lifecycle rule leaves it, which removes the first cut once that is older than the
// archive's retention and the latest state has all its groups from bases.
func (c *call) afterLifecycle() (*objectstoretest.Memory, error) {
	if s, err := c.archiveIn(&c.store).State(c.ctx, 0); err != nil || s.Cut.Oldest == 1 || s.FirstNeeded() == 1 {
		return &c.store, err
	}
	return c.storeWithout(archive.CutName(1))
}
