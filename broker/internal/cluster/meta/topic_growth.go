package meta

import (
	"context"
	"errors"

	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// announceGrowth precedes the command that adds partitions to a topic. If that command never follows, the topic is only
// treated with needless caution.
type announceGrowth struct {
	name string
	now  int64 // by the steady clock, Unix ms
}

// growthFields counts the fields of that command, and those that end a topic in a snapshot once it has been announced.
const growthFields = 2

func (s *state) announceGrowth(r *announceGrowth) result {
	t, ok := s.image.TopicNamed(r.name)
	if !ok {
		return refuse(noTopic(r.name))
	}
	if err := s.image.checkOrderedQueues(t); err != nil {
		return refuse(err)
	}
	c := *t
	c.Growth = t.Growth.Extend(len(t.Partitions), r.now)
	s.image = s.image.withTopic(&c)
	return s.done(uint64(t.ID), 0)
}

// prepareGrowth refuses to add partitions that would break a promise about keys, and announces any others. Below
// LevelRelease05, this is the only check. From then on, replicas repeat it, because a queue may become ordered meanwhile.
func (s *Service) prepareGrowth(ctx context.Context, r *wire.AlterTopic) error {
	if err := s.Sync(ctx); err != nil { // a subscription may just have been made through another broker
		return err
	}
	t, ok := s.Image().TopicNamed(r.Name)
	if !ok || int(*r.Partitions) <= len(t.Partitions) {
		return nil
	}
	if _, err := s.ValidateTopic(&wire.Request{AlterTopic: r}); err != nil {
		return err
	}
	err := s.Require(LevelRelease05, "idempotency keys that outlast added partitions")
	if errors.Is(err, &protocol.Error{Code: protocol.CodeUnsupported}) {
		return nil
	}
	if err == nil {
		_, err = s.change(ctx, &command{growth: &announceGrowth{r.Name, s.cfg.Steady().UnixMilli()}})
	}
	return err
}

// checkGrowable refuses to add partitions to a topic with an ordered work queue.
func (im *Image) checkGrowable(r *wire.AlterTopic) error {
	t, ok := im.TopicNamed(r.Name)
	if !ok || r.Partitions == nil || int(*r.Partitions) <= len(t.Partitions) {
		return nil
	}
	if err := im.checkOrderedQueues(t); err != nil {
		return err
	}
	return nil
}

func (im *Image) checkOrderedQueues(t *Topic) *protocol.Error {
	for _, s := range im.subscriptions.Get(t.ID) {
		var p wire.Policy
		if s.Shared && p.Decode([]byte(s.Policy)) == nil {
			if err := topicrules.CheckGrowthWith(t.Name, s.Name, &p); err != nil {
				return err
			}
		}
	}
	return nil
}

func (e *encoder) announceGrowth(r *announceGrowth) {
	e.head(kindAnnounceGrowth, growthFields)
	e.str(r.name)
	e.uint(uint64(r.now))
}

func (e *encoder) growth(g wire.Growth) {
	e.uint(uint64(g.From))
	e.uint(g.UntilMillis)
}

func (d *decoder) growth() wire.Growth {
	return wire.Growth{From: uint32(d.uintMax(protocol.MaxPartitions)), UntilMillis: uint64(d.time())}
}
