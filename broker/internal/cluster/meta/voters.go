package meta

import (
	"cmp"
	"context"
	"io"

	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/trunkline/trunkline/protocol"
)

// Replica returns the ID of the broker's replica of the metadata, whether that is a voter or a learner.
func (b Broker) Replica() uint64 { return cmp.Or(b.MetaReplica, uint64(b.ID)) }

// MetaReplica is [Broker.Replica] for a broker that need not have registered yet.
func (im *Image) MetaReplica(id protocol.BrokerID) uint64 {
	b, _ := im.Broker(id)
	return cmp.Or(b.MetaReplica, uint64(id))
}

// renewMetaReplica assigns a new replica of the metadata to a registered broker, because Raft never readmits a removed
// one.
func (s *state) renewMetaReplica(id protocol.BrokerID) {
	b, _ := s.image.Broker(id)
	b.MetaReplica = s.image.NextReplica
	s.image = s.image.withBroker(b)
	s.image.NextReplica++
}

// voterRemoved records that Raft has removed a voter. Its broker continues as a learner, unless it is about to be
// retired.
func (s *state) voterRemoved(b Broker) {
	if !s.image.hasFixedVoters() && (b.State != Leaving || s.loads[b.ID].Replicas > 0) {
		s.renewMetaReplica(b.ID)
		return
	}
	b.MetaRemoved = true
	s.image = s.image.withBroker(b)
}

// KeepBoth ends a move whose new replica votes, without removing the old one.
func (s *Service) KeepBoth(ctx context.Context, move uint64) error {
	_, err := s.change(ctx, &command{step: &moveStep{kind: kindKeepBoth, id: move}})
	return err
}

// elastic writes MetaReplica and FirstShard of every broker, and Managed of every topic, in the order of their IDs.
func (e *encoder) elastic(im *Image) {
	for i := range im.brokers {
		e.uint(im.brokers[i].MetaReplica)
		e.uint(im.brokers[i].FirstShard)
	}
	for t := range im.byID.Values() {
		e.bool(t.Managed)
	}
}

func (d *decoder) elastic(im *Image) {
	for i := range im.brokers {
		im.brokers[i].MetaReplica = d.uintMax(im.NextReplica - 1)
		im.brokers[i].FirstShard = d.uintMax(im.NextShard)
	}
	for t := range im.byID.Values() {
		t.Managed = d.bool()
	}
}

// successor is the state machine of a replica that replaces another while the broker runs. It begins empty, and readers
// must never see the metadata go back. It therefore applies the log to a machine of its own until that has overtaken
// the broker's, which happens at the latest with the command that has assigned the new replica.
type successor struct {
	*Machine          // receives the log
	public   *Machine // the broker's
}

// Update implements statemachine.IStateMachine.
func (s *successor) Update(e statemachine.Entry) (statemachine.Result, error) {
	defer s.takeOver()
	return s.Machine.Update(e)
}

// RecoverFromSnapshot implements statemachine.IStateMachine.
func (s *successor) RecoverFromSnapshot(r io.Reader, files []statemachine.SnapshotFile, stop <-chan struct{}) error {
	defer s.takeOver()
	return s.Machine.RecoverFromSnapshot(r, files, stop)
}

func (s *successor) takeOver() {
	if s.Machine != s.public && s.Image().Version > s.public.Image().Version {
		s.public.install(s.state)
		s.Machine = s.public
	}
}
