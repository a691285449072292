package access

import (
	"strings"

	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Space is the share of a quota that topics use.
type Space struct {
	Partitions uint64
	Bytes      float64 // that they can grow to, on each replica; topics without retention bytes are left out
}

// Inventory lists the existing topics.
type Inventory struct {
	Catalog catalog.Catalog
	// Footprint returns the disk space to which one replica of a partition with retention bytes can grow.
	Footprint func(wire.TopicConfig) float64
}

func (s Inventory) space(partitions int, c wire.TopicConfig) Space {
	if c.RetentionBytes == 0 {
		return Space{Partitions: uint64(partitions)}
	}
	return Space{uint64(partitions), float64(partitions) * s.Footprint(c)}
}

// UsedBy returns the space of the topics that an account manages, even while the account is suspended.
func (s Inventory) UsedBy(account *Record) (all Space) {
	rights := newRights(account.Name, account.Rules)
	for t := range s.Catalog.Topics() {
		if !IsInternalTopic(t) && rights.paysFor(t.Name) {
			one := s.space(len(t.Partitions), t.Config)
			all.Partitions, all.Bytes = all.Partitions+one.Partitions, all.Bytes+one.Bytes
		}
	}
	return all
}

// paysFor reports whether a topic counts against the quota of an account with these rights. A bucket of retained MQTT
// messages counts with its topic.
func (r *Rights) paysFor(topic string) bool {
	source, retained := strings.CutSuffix(topic, topicrules.RetainedSuffix)
	return r.MayGrow(topic) || retained && r.MayGrow(source)
}

// RoomFor returns the bytes that are left in the tightest stored quota that covers a topic, and whether there is one.
func (t *Table) RoomFor(topic string, inventory Inventory) (room float64, limited bool) {
	for _, r := range t.records {
		if r.Quota.StoredBytes == 0 || !newRights(r.Name, r.Rules).paysFor(topic) {
			continue
		}
		if left := float64(r.Quota.StoredBytes) - inventory.UsedBy(r).Bytes; !limited || left < room {
			room, limited = left, true
		}
	}
	return room, limited
}

// CheckQuota refuses a new or altered topic that exceeds the quota of the client's account. old is the existing topic,
// or nil. A topic that does not grow is never refused, so that an account whose quota was lowered can shrink step by
// step.
func (t *Table) CheckQuota(who *Caller, inventory Inventory, old *wire.TopicInfo, partitions int, config wire.TopicConfig) error {
	q := who.Quota
	account, ok := t.Find(who.Account)
	if !ok || q.Partitions == 0 && q.StoredBytes == 0 {
		return nil
	}
	var before Space
	if old != nil {
		before = inventory.space(len(old.Partitions), old.Config)
	}
	after, all := inventory.space(partitions, config), inventory.UsedBy(account)
	all.Partitions, all.Bytes = all.Partitions+after.Partitions-min(before.Partitions, all.Partitions), all.Bytes+after.Bytes-before.Bytes
	if limit := uint64(q.Partitions); after.Partitions <= limit && all.Partitions > limit && injected.Bug("bug.quota-per-topic") {
		all.Partitions = after.Partitions
	}
	wider, wasUnbounded := after.Partitions > before.Partitions, old != nil && old.Config.RetentionBytes == 0
	switch {
	case q.StoredBytes > 0 && config.RetentionBytes == 0 && (wider || !wasUnbounded):
		return protocol.Errorf(protocol.CodeLimitExceeded, "%s has a quota of stored bytes, so the topic needs a size limit: set its retention bytes", who.Account)
	case q.Partitions > 0 && wider && all.Partitions > uint64(q.Partitions) && (old == nil || !injected.Bug("bug.growth-beyond-quota")):
		return protocol.Errorf(protocol.CodeLimitExceeded, "the topics of %s would have %d partitions, its quota is %d", who.Account, all.Partitions, q.Partitions)
	case q.StoredBytes > 0 && after.Bytes > before.Bytes && (wider || !wasUnbounded) && all.Bytes > float64(q.StoredBytes):
		return protocol.Errorf(protocol.CodeLimitExceeded, "the topics of %s could store %.0f bytes on each replica, its quota is %d: use fewer partitions, "+
			"or lower retention bytes or segment bytes; each partition of this topic counts as %.0f bytes, with an extra segment and its Raft log",
			who.Account, all.Bytes, q.StoredBytes, inventory.Footprint(config))
	}
	return nil
}
