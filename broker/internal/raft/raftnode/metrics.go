package raftnode

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
)

// metrics counts for all shards of the node together.
type metrics struct {
	*metric.Set
	saveTime   prometheus.Histogram
	saveBytes  prometheus.Counter
	snapshots  prometheus.Histogram
	campaigns  prometheus.Counter
	preVotes   prometheus.Counter
	granted    prometheus.Counter
	greeted    prometheus.Counter
	elected    prometheus.Counter
	leaderless prometheus.Counter
}

func newMetrics() *metrics {
	set := &metric.Set{Prefix: "trunkline_raft_"}
	return &metrics{
		Set: set,
		saveTime: set.Histogram("log_save_seconds",
			"Time that one durable write to the Raft log took.", prometheus.ExponentialBuckets(0.0001, 2, 16)),
		saveBytes: set.Counter("log_save_bytes_total", "Command bytes written to the Raft log."),
		snapshots: set.Histogram("compaction_seconds",
			"Time that one log compaction took, with the sync of the state machine.",
			prometheus.ExponentialBuckets(0.001, 2, 16)),
		campaigns:  set.Counter("campaigns_total", "Elections asked for because a leader was gone."),
		preVotes:   set.Counter("petitions_total", "Elections that others were asked for first, as there might be a leader."),
		granted:    set.Counter("petitions_granted_total", "Pre-votes after which a local replica campaigned, because enough others knew no leader."),
		greeted:    set.Counter("greetings_answered_total", "Replicas that asked for a leader and were told by one here."),
		elected:    set.Counter("leader_changes_total", "Times that a replica here learned of a leader."),
		leaderless: set.Counter("leader_losses_total", "Times that a replica here lost its leader."),
	}
}

// watch exports the metrics of an opened node. One registry serves one node at a time.
func (m *metrics) watch(n *Node) {
	m.GaugeFunc("log_stalled_seconds", "How long the oldest unfinished write to the Raft log has been waiting for the disk.",
		func() float64 { return n.StalledFor().Seconds() })
	m.GaugeFunc("active_replicas", "Replicas on this broker that are not quiescent, including that of the metadata.",
		func() float64 { return float64(len(n.Active())) })
	m.Register(n.cfg.Registerer)
}

func (m *metrics) saved(took time.Duration, bytes int) {
	m.saveTime.Observe(took.Seconds())
	m.saveBytes.Add(float64(bytes))
}

func (m *metrics) compacted(took time.Duration) { m.snapshots.Observe(took.Seconds()) }

func (m *metrics) leadership(known bool) {
	if known {
		m.elected.Inc()
	} else {
		m.leaderless.Inc()
	}
}

// Steps returns how many rounds the step worker has made, and how often it has visited the replicas that run now.
func (n *Node) Steps() (rounds, visits uint64) {
	for _, stored := range n.logs.stored.all() {
		s, running := n.shard(stored.Shard)
		if !running {
			continue
		}
		if r := s.internals.Load(); r != nil {
			r.visitsLock.Lock()
			visits += *r.visits
			r.visitsLock.Unlock()
		}
	}
	return n.steps.Load(), visits
}
