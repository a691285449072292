package controller

import (
	"github.com/trunkline/trunkline/broker/internal/admission/fairshare"
	"github.com/trunkline/trunkline/protocol"
)

// Logs is [fairshare.Config.Logs].
func (c *Controller) Logs(visit func(protocol.TopicPartition, fairshare.Log)) {
	l := &replicaLog{cfg: &c.cfg}
	for _, l.replica = range c.active() {
		visit(l.spec().tp, l)
	}
}

// Log is [fairshare.Config.Log].
func (c *Controller) Log(tp protocol.TopicPartition) (fairshare.Log, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	r, ok := c.byTP[tp]
	return &replicaLog{r, &c.cfg}, ok
}

// replicaLog implements [fairshare.Log].
type replicaLog struct {
	*replica
	cfg *Config
}

func (l *replicaLog) Leads() bool {
	_, leads := l.serving()
	return leads
}

func (l *replicaLog) End() protocol.Offset {
	_, stable := l.partition().FSM().CommittedBounds()
	return stable
}

func (l *replicaLog) Bytes() int64 { return int64(l.partition().FSM().AppliedBytes()) }

func (l *replicaLog) Followers() (followers []fairshare.Follower) {
	s, node := l.spec(), l.cfg.Node
	applied := l.Bytes()
	_, logBytes := node.LogSize(s.shard, l.applied())
	for _, r := range s.replicas {
		if r.Broker == l.cfg.Self {
			continue
		}
		match, _, _ := node.Progress(s.shard, r.ReplicaID)
		alive := l.cfg.Alive(r.Broker)
		f := fairshare.Follower{Broker: r.Broker}
		// A follower that has none of the entries that are left of the Raft log needs a snapshot.
		if entries, has := node.LogSize(s.shard, match); entries > 0 {
			f.Position, f.Known = applied-int64(logBytes-min(has, logBytes)), true
		} else if alive {
			f.Position, f.Known = l.partition().FSM().SnapshotPosition()
		}
		followers = append(followers, f)
	}
	return followers
}
