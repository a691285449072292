package backend

import (
	"context"
	"slices"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// checkParkedKeys refuses to add partitions to a topic with parked keys. A key is parked in one partition, so its later
// jobs would run in the one to which it moves.
func (p *Principal) checkParkedKeys(ctx context.Context, r *wire.AlterTopic) error {
	b := p.b
	t := b.cfg.Meta.Metadata().Topic(r.Name)
	grows := t != nil && r.Partitions != nil && int(*r.Partitions) > len(t.Partitions)
	if !grows || !slices.ContainsFunc(slices.Collect(b.registry.Shared(t.ID)), protocol.IsWorkQueue) {
		return nil
	}
	if _, err := b.cfg.Meta.ValidateTopic(&wire.Request{AlterTopic: r}); err != nil { // Waking the keys would not help.
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	states, err := p.subscriptionStates(ctx, t.ID, "")
	if err != nil {
		return surveyError(err)
	}
	for _, s := range states {
		if s.Queue != nil && s.Queue.ParkedKeys > 0 {
			return protocol.Errorf(protocol.CodeInvalidConfig, "topic %s cannot get more partitions now, because keys would move and "+
				"its queue %s would run later jobs of parked keys. Add workers instead. Otherwise wake the keys that "+
				"`trunkline subscription parked %[1]s %[2]s` lists, and let their jobs finish or cancel them", t.Name, s.Subscription)
		}
	}
	return nil
}
