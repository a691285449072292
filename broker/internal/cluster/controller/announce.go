package controller

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	fullRefresh = 60
	// announceAllPause bounds the traffic that a flapping link causes through [Controller.AnnounceAll].
	announceAllPause = 200 * time.Millisecond
)

// announcements are the leaderships that were not broadcast yet, at most one per partition. Adding never blocks.
type announcements struct {
	ready chan struct{} // has a token when leaders is not empty
	all   chan struct{} // has a token when all leaderships are to be broadcast

	mu      sync.Mutex
	leaders map[protocol.TopicPartition]wire.Leader // guarded by mu
}

func (a *announcements) init() {
	a.ready, a.all = make(chan struct{}, 1), make(chan struct{}, 1)
	a.leaders = make(map[protocol.TopicPartition]wire.Leader)
}

func (a *announcements) add(l wire.Leader) {
	a.mu.Lock()
	a.leaders[protocol.TopicPartition{Topic: l.Topic, Partition: l.Partition}] = l
	a.mu.Unlock()
	wait.Signal(a.ready)
}

func (a *announcements) take() []wire.Leader {
	a.mu.Lock()
	defer a.mu.Unlock()
	out := slices.Collect(maps.Values(a.leaders))
	clear(a.leaders)
	return out
}

// AnnounceAll broadcasts all leaderships without waiting for the next repetition. A broker that has joined or returned
// needs them, because it would tell its clients that those partitions have no leader. AnnounceAll never blocks.
func (c *Controller) AnnounceAll() { wait.Signal(c.pending.all) }

// announce broadcasts new leaderships at once, what piled up meanwhile together, and repeats them: broadcasts get lost, and
// brokers come back. In a settled cluster, it repeats those of quiescent partitions only every fullRefresh times.
func (c *Controller) announce(ctx context.Context) {
	tick := time.NewTimer(wait.Aligned(c.cfg.RefreshEvery))
	defer tick.Stop()
	var paused <-chan time.Time
	for round, all := 0, c.pending.all; ; {
		select {
		case <-c.pending.ready:
			leaders := c.pending.take()
			c.broadcast(leaders)
			c.logLeading(leaders)
		case <-all:
			c.broadcast(append(c.refresh(c.running()), c.missedEpochs()...))
			all, paused = nil, time.After(announceAllPause)
		case <-paused:
			all = c.pending.all
		case <-tick.C:
			replicas := c.active
			if round++; round%fullRefresh == 0 || !c.cfg.Settled() {
				replicas = c.running
			}
			c.broadcast(c.refresh(replicas()))
			tick.Reset(wait.Aligned(c.cfg.RefreshEvery))
		case <-ctx.Done():
			return
		}
	}
}

// missedEpochs returns the epochs in which partitions have gone to sleep without a replica. Its broker learns from them
// that it has not caught up, and sends clients here meanwhile.
func (c *Controller) missedEpochs() (missed []wire.Leader) {
	for _, s := range c.sleeping() {
		if len(s.Absent) > 0 {
			missed = append(missed, wire.Leader{Topic: s.tp.Topic, Partition: s.tp.Partition, Leader: c.cfg.Self, Epoch: s.Summary.Epoch})
		}
	}
	return missed
}

// logLeading writes one line for the leaderships that began together.
func (c *Controller) logLeading(leaders []wire.Leader) {
	if len(leaders) == 0 {
		return
	}
	epochs := xslices.Map(leaders, func(l wire.Leader) string { return fmt.Sprintf("%d/%d@%d", l.Topic, l.Partition, l.Epoch) })
	c.log.Info("leading", "partitions", len(leaders), "epochs", strings.Join(epochs, " "))
}

func (c *Controller) broadcast(leaders []wire.Leader) {
	for _, b := range meta.EncodeLeaders(leaders) {
		c.cfg.Broadcast(b)
	}
}

// refresh returns the leaderships among some replicas. Of the partitions it follows it knows from the log who began the
// newest epoch; that goes into the table, in case the leader's own announcement was lost.
func (c *Controller) refresh(replicas []*replica) []wire.Leader {
	var own, followed []wire.Leader
	for _, r := range replicas {
		l := wire.Leader{Topic: r.spec().tp.Topic, Partition: r.spec().tp.Partition, Leader: c.cfg.Self}
		if epoch, ok := r.serving(); ok {
			l.Epoch = epoch
			own = append(own, l)
			continue
		}
		l.Epoch, l.Leader = r.newest()
		followed = append(followed, l)
	}
	c.cfg.Leaders.ObserveAll(own)
	c.cfg.Leaders.ObserveAll(followed)
	return own
}
