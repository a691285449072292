package kafkagroup

import (
	"cmp"
	"time"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/coordinator"
)

// MaxOffsetMetadata bounds the text that is committed with an offset. It is Kafka's default.
const MaxOffsetMetadata = 4096

// Timeouts are the times of the group protocol that an operator can configure.
type Timeouts struct {
	MinSession, MaxSession time.Duration // the session timeouts that a member may ask for
	// The first rebalance of an empty group waits until no member has arrived for InitialDelay, so that clients that start
	// together share a generation. It waits for at most maxInitialDelays times as long.
	InitialDelay time.Duration
	// Retention is how long a group keeps an offset that it does not use.
	Retention time.Duration
	// ConsumerSession is the session timeout in the protocol of KIP-848, whose members cannot choose one.
	ConsumerSession time.Duration
}

// DefaultTimeouts returns Kafka's defaults, except for a shorter initial delay.
func DefaultTimeouts() Timeouts {
	return Timeouts{
		MinSession: 6 * time.Second, MaxSession: 30 * time.Minute, ConsumerSession: 45 * time.Second,
		InitialDelay: 250 * time.Millisecond, Retention: 7 * 24 * time.Hour,
	}
}

// ExpiryInterval returns how often offsets are checked against the retention.
func (t Timeouts) ExpiryInterval() time.Duration { return min(10*time.Minute, t.Retention/2) }

// ConsumerHeartbeatInterval returns the time between heartbeats in the protocol of KIP-848. The default is Kafka's.
func (t Timeouts) ConsumerHeartbeatInterval() time.Duration {
	return min(5*time.Second, t.ConsumerSession/9)
}

const (
	maxInitialDelays = 12
	// reconcileInterval is the heartbeat interval of a member that has not reached its target, so that a partition does not
	// stay without an owner for long.
	reconcileInterval = 500 * time.Millisecond
	// unloadInterval is how often groups without members are removed from memory.
	unloadInterval = time.Minute
)

// The bounds of one group. Together they keep a change within the protocol's limit for one batch.
const (
	maxMembers         = 2000 // including those that have only fetched an ID
	maxProtocols       = 32   // of one member
	maxTextBytes       = 1024 // of an instance ID, a protocol type or a protocol's name
	maxRegexBytes      = 8 << 10
	maxMemberBytes     = 4 << 20
	maxAssignmentBytes = 4 << 20
	maxOffsets         = 50_000   // and partitions to which a group of type Consumer subscribes
	maxOffsetBytes     = 32 << 20 // which also bounds the answer to a request for all of them
	maxCommitBytes     = 4 << 20
)

// The bounds of one partition of the groups topic. One owner may use half of each.
const (
	maxGroups      = 20_000
	maxStoredBytes = 1 << 30 // of offsets

)

// The estimated memory of a loaded group without its members, of each of its offsets, and of each partition that it assigns.
const (
	groupMemory     = 512
	offsetMemory    = 48
	partitionMemory = 128
)

// usage is what groups count against the bounds of their partition, and against the broker's pool of memory.
type usage struct{ groups, memory, stored int }

func (u usage) plus(v usage) usage {
	return usage{u.groups + v.groups, u.memory + v.memory, u.stored + v.stored}
}

func (u usage) negated() usage { return usage{-u.groups, -u.memory, -u.stored} }

// usage returns what has been charged for a group that exists.
func (g *group) usage() usage { return usage{1, g.charged, g.OffsetBytes} }

// offsetBytesSlack is how far the size of a group's offsets may differ from the one in its record, so that a commit
// seldom has to write that record too.
const offsetBytesSlack = 4 << 10

// offsetSize estimates the stored size of an offset. It does not grow as a consumer advances.
func offsetSize(group string, o *Offset) int { return 96 + len(group) + len(o.Topic) + len(o.Metadata) }

// charge adds to the usage of an owner and of the store.
func (s *store) charge(owner string, change usage) {
	pool, h := s.c.cfg.Budgets.KafkaGroups, coordinator.HolderOf(owner)
	pool.ForceAcquire(h, max(0, change.memory))
	pool.Release(h, max(0, -change.memory))
	change.memory = 0
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total = s.total.plus(change)
	if s.owners[owner] = s.owners[owner].plus(change); s.owners[owner] == (usage{}) {
		delete(s.owners, owner)
	}
}

// checkRoom refuses growth beyond the bounds of the partition. Concurrent calls may exceed them by one change each.
// The account is charged if the group has no owner yet.
func (g *group) checkRoom(account string, growth usage) error {
	s, owner := g.s, cmp.Or(g.Owner, account)
	s.mu.Lock()
	defer s.mu.Unlock()
	exceeds := func(u usage, share int) bool {
		u = u.plus(growth)
		return growth.groups > 0 && u.groups > maxGroups/share || growth.stored > 0 && u.stored > maxStoredBytes/share
	}
	if exceeds(s.total, 1) || owner != "" && exceeds(s.owners[owner], 2) ||
		!s.c.cfg.Budgets.KafkaGroups.Fits(coordinator.HolderOf(owner), max(0, growth.memory)) {
		return ErrTooManyGroups
	}
	return nil
}

// memberSize estimates the memory of a member without its assignment. It is more than the size of its encoding.
func memberSize(m *grouprecord.Member) int {
	n := 512 + len(m.ID) + len(m.InstanceID) + len(m.ClientID) + len(m.ClientHost) + len(m.Rack) + len(m.Regex)
	for _, t := range m.Names {
		n += 16 + len(t)
	}
	for _, p := range m.Protocols {
		n += 40 + len(p.Name) + len(p.Metadata)
	}
	for _, t := range m.Topics {
		n += 16 + len(t)
	}
	return n
}

// sizes returns the memory of the group's members, and that of their assignments.
func (g *group) sizes() (members, assignments int) {
	for _, m := range g.members {
		members, assignments = members+m.size, assignments+len(m.Assignment)
	}
	for _, m := range g.pending {
		members += m.size
	}
	return members, assignments + max(g.partitions, len(g.holders))*partitionMemory
}

// recharge brings the group's share of the store's usage up to date.
func (g *group) recharge() {
	if !g.exists {
		return
	}
	members, assignments := g.sizes()
	g.chargedOffsets = len(g.offsets)
	if change := groupMemory + len(g.name) + members + assignments + len(g.offsets)*offsetMemory - g.charged; change != 0 {
		g.s.charge(g.Owner, usage{memory: change})
		g.charged += change
	}
}

// checkMember refuses a member that does not fit. It replaces old, unless that is nil.
func (g *group) checkMember(account string, m *grouprecord.Member, old *member) error {
	size, _ := g.sizes()
	growth := memberSize(m)
	if old != nil {
		growth -= old.size
	}
	if old == nil && len(g.members)+len(g.pending) >= maxMembers || size+growth > maxMemberBytes {
		return ErrGroupFull
	}
	return g.checkRoom(account, usage{memory: growth})
}
