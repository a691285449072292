package controller

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// led returns the replica of a partition if it serves as the leader.
func (c *Controller) led(tp protocol.TopicPartition) (*replica, bool) {
	c.mu.RLock()
	r, ok := c.byTP[tp]
	c.mu.RUnlock()
	if ok {
		_, ok = r.serving()
	}
	return r, ok
}

// InSync counts the voters of a partition that is led here, and those of them that are alive and that [Controller.Health]
// does not report as behind.
func (c *Controller) InSync(tp protocol.TopicPartition) (inSync, voters int, ok bool) {
	r, ok := c.led(tp)
	if !ok {
		return 0, 0, false
	}
	s := r.spec()
	lagging := c.laggingVoters(s.shard, s.replicas[:s.voters], r.mark.Load(), time.Now())
	for _, v := range s.replicas[:s.voters] {
		if v.Broker == c.cfg.Self || c.cfg.Alive(v.Broker) && !slices.Contains(lagging, v.Broker) {
			inSync++
		}
	}
	return inSync, s.voters, true
}

// Copies returns a function that counts the voters of a partition that have stored all that its leader here has applied
// by now.
func (c *Controller) Copies(tp protocol.TopicPartition) (count func() int, ok bool) {
	r, ok := c.led(tp)
	if !ok {
		return nil, false
	}
	index := r.applied()
	return func() (n int) {
		s := r.spec()
		for _, v := range s.replicas[:s.voters] {
			if match, _, _ := c.host.progress(s.shard, v.ReplicaID); v.Broker == c.cfg.Self || match >= index {
				n++
			}
		}
		return n
	}, true
}
