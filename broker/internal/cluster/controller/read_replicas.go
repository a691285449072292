package controller

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// referrals records the followers to which the leaders here have sent Kafka consumers, and in which epoch. It has at
// most one entry for each follower of a partition that is led here.
type referrals struct {
	mu     sync.Mutex
	epochs map[referral]protocol.Epoch
}

type referral struct {
	tp       protocol.TopicPartition
	follower protocol.BrokerID
}

// ReadReplica returns the first of the candidates that is in sync with a partition that is led here, or 0. The caller
// sends a consumer there.
func (c *Controller) ReadReplica(tp protocol.TopicPartition, candidates []protocol.BrokerID) protocol.BrokerID {
	r, ok := c.led(tp)
	if !ok {
		return 0
	}
	s := r.spec()
	lagging := c.laggingVoters(s.shard, s.replicas[:s.voters], r.mark.Load(), time.Now())
	i := slices.IndexFunc(candidates, func(id protocol.BrokerID) bool {
		return c.isLiveVoter(s, id) && id != s.parting && !c.cfg.Aside(id) && !slices.Contains(lagging, id)
	})
	if i < 0 {
		return 0
	}
	c.referrals.mu.Lock()
	defer c.referrals.mu.Unlock()
	if c.referrals.epochs == nil {
		c.referrals.epochs = map[referral]protocol.Epoch{}
	}
	c.referrals.epochs[referral{tp, candidates[i]}], _ = r.serving()
	return candidates[i]
}

func (c *Controller) isLiveVoter(s *spec, id protocol.BrokerID) bool {
	return c.cfg.Alive(id) && slices.Contains(s.brokers(), id)
}

func (c *Controller) watchReferrals(ctx context.Context) {
	for wait.For(ctx, wait.Aligned(time.Second)) {
		c.recallConsumers()
	}
}

// recallConsumers begins a new epoch in each partition that has sent consumers to a follower that is gone. Otherwise,
// franz-go would keep trying that follower for half an hour.
func (c *Controller) recallConsumers() {
	c.referrals.mu.Lock()
	defer c.referrals.mu.Unlock()
	for to, epoch := range c.referrals.epochs {
		var current protocol.Epoch
		r, leads := c.led(to.tp)
		if leads {
			current, leads = r.serving()
		}
		if !leads || current != epoch {
			delete(c.referrals.epochs, to)
		} else if !c.isLiveVoter(r.spec(), to.follower) {
			r.partition().EndEpoch(epoch)
		}
	}
}
