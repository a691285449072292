package client

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ErrDataLost means that a named producer, an import, or a reader with [LatestPerKey] cannot continue, because a
// recovery of the cluster has lost records that it had written or read. Open it again.
var ErrDataLost = errors.New("trunkline: a recovery of the cluster has lost records")

// errLockDelayed is why a partition rejects a key that is created with a session just after a recovery.
var errLockDelayed = fmt.Errorf("%w: the partition has just been recovered, and a lost lock may still be held", protocol.ErrUnavailable)

// HookDataLoss is called when the client finds that the cluster has lost acknowledged changes through a forced
// promotion, a restore or the recovery of a lost majority. The client also logs a warning.
type HookDataLoss interface {
	OnDataLoss(e DataLossEvent)
}

// DataLossEvent describes a loss. A client reports one for the cluster when it next connects to a broker, and one for
// each partition in which one of its producers, readers or consumers has lost records.
type DataLossEvent struct {
	What  string    // "cluster", "produce" or "consume"
	Since time.Time // changes after this time may be lost; zero if it is not known

	// The records that the client has written or received from offset From up to, but excluding, To no longer exist.
	// These fields are zero in the event for the cluster.
	Topic     string
	Partition protocol.Partition
	From, To  protocol.Offset
}

func (e DataLossEvent) err() error {
	return fmt.Errorf("%w: offsets %d to %d", ErrDataLost, e.From, e.To-1)
}

// lossBelow returns the event for a client whose records end at an offset, if some of them are lost.
func lossBelow(end protocol.Offset, gaps protocol.Gaps, what, topic string, p protocol.Partition) (DataLossEvent, bool) {
	g, lost := gaps.Lost(end)
	return DataLossEvent{What: what, Since: lostSince(g.LostSinceMs), Topic: topic, Partition: p, From: g.From, To: end}, lost
}

func lostSince(ms uint64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(ms))
}

func (c *Client) dataLost(e DataLossEvent) {
	log := c.log
	if e.Topic != "" {
		log = log.With("topic", e.Topic, "partition", e.Partition, "from", e.From, "to", e.To)
	}
	log.Warn("a recovery of the cluster has lost its latest changes", "what", e.What, "since", e.Since)
	for _, h := range c.hooks.dataLoss {
		h.OnDataLoss(e)
	}
}

// checkLoss reports acknowledged records that the partition has lost, and returns why the session must end then.
func (pp *partitionProducer) checkLoss(ok *wire.ProduceOpenOK) error {
	pp.mu.Lock()
	e, lost := lossBelow(pp.ackedEnd, ok.Skipped.Gaps(), "produce", pp.p.topic, pp.partition)
	if lost {
		defer pp.p.c.dataLost(e)
		pp.ackedEnd = 0
	}
	defer pp.mu.Unlock()
	if !lost {
		return pp.checkSequenceLoss(ok)
	}
	forgotten := pp.box.Accepted(ok.NextSequence)
	if forgotten == nil { // the lost records were those of an earlier identity
		return nil
	}
	if pp.p.cfg.name != "" {
		return fmt.Errorf("%w; %w", e.err(), forgotten)
	}
	pp.resendAfterLoss()
	return e.err()
}

// resendAfterLoss queues the batches in flight again under a new identity. They follow lost ones, so the partition can
// never accept them under the old one. The caller holds mu.
func (pp *partitionProducer) resendAfterLoss() {
	pp.box.Reopen()
	pp.box.Withdraw(0)
	pp.newIdentity()
	pp.armDeliveryTimer()
}

// checkSequenceLoss deals with a sequence that a recovery has shortened, although no offset that the producer knows is
// lost. The lost sequences were then those of rejected writes, or of a named producer's predecessor. The caller holds
// mu.
func (pp *partitionProducer) checkSequenceLoss(ok *wire.ProduceOpenOK) error {
	recovered := slices.ContainsFunc(ok.Skipped.Gaps(), func(g protocol.Gap) bool { return g.Epoch > pp.openEpoch })
	if !pp.wasOpened || !recovered {
		return nil
	}
	forgotten := pp.box.Accepted(ok.NextSequence)
	switch {
	case forgotten == nil:
	case pp.p.cfg.name == "" && ok.NextSequence > 0: // At 0, the partition may have evicted the producer after appending.
		pp.resendAfterLoss()
	default:
		return fmt.Errorf("%w; %w", ErrDataLost, forgotten)
	}
	return nil
}

// checkLoss reports the records below a position that the partition has lost, and returns them as an error. Called with
// mu held; the caller must run the callbacks.
func (pc *partitionConsumer) checkLoss(position protocol.Offset) error {
	e, lost := lossBelow(position, pc.gaps, "consume", pc.co.topic, pc.partition)
	if !lost {
		return nil
	}
	pc.co.queueCallback(func() { pc.co.c.dataLost(e) })
	return e.err()
}
