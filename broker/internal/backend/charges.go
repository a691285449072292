package backend

import (
	"cmp"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// coordinatorRecordBytes is what a record of a coordinator costs in a quota, besides the names and metadata in it.
const coordinatorRecordBytes = 64

// tenancy returns the tenant of an owner of groups or transactional IDs.
func (b *Backend) tenancy(owner string) coordinator.Tenancy {
	if t := b.tables.Table(); t.On && owner != "" {
		return coordinator.Tenancy{Account: owner, Prefixes: t.TenantPrefixes}
	}
	return coordinator.Tenancy{}
}

// chargeGroupWrite counts records of a group as consumed bytes. It does not wait: the debt delays the account's next
// fetches, which are what leads to further commits.
func (p *Principal) chargeGroupWrite(group string, records, bytes int) {
	p.meter.AddOverhead(p.who.Load().Quota, 0, records*(coordinatorRecordBytes+len(group))+bytes)
}

// chargeTransactionWrite counts records of a transaction's coordinator, and markers, as published bytes. It does not
// wait, because an open transaction holds up readers.
func (p *Principal) chargeTransactionWrite(id string, records int) {
	p.meter.AddOverhead(p.who.Load().Quota, records*coordinatorRecordBytes+len(id), 0)
}

// checkTopicReserves applies [access.CheckReserve] to what a new or altered topic adds to the metadata.
func (b *Backend) checkTopicReserves(who *access.Caller, all catalog.Catalog, old *wire.TopicInfo, partitions int, config wire.TopicConfig) error {
	if who.Rights.May(protocol.RoleManage, "*", "") {
		return nil
	}
	rights := who.Rights
	// The reserve is that of the whole account, of whose topics the client may manage only some.
	if account, err := b.gate.Admit(access.Relayed(who.Account)); err == nil {
		rights = account.Rights
	}
	check := func(what string, limit, used, growth int, size func(*wire.TopicInfo) int) error {
		if old != nil {
			growth -= size(old)
		}
		if growth <= 0 || !access.InReserve(used+growth, limit) {
			return nil
		}
		own := growth
		for t := range all.Topics() {
			if rights.MayGrow(t.Name) {
				own += size(t)
			}
		}
		return access.CheckReserve(who.Account, what, own, used+growth, limit)
	}
	level := meta.LevelRelease05
	if b.cfg.requireLevel(level, "more topics") != nil {
		level--
	}
	maxTopics, maxPartitions := meta.TopicLimits(level)
	return cmp.Or(
		check("topics", maxTopics, all.Len(), 1, func(*wire.TopicInfo) int { return 1 }),
		check("partitions", maxPartitions, all.Partitions, partitions, func(t *wire.TopicInfo) int { return len(t.Partitions) }),
		check("bytes of Kafka settings", meta.MaxAllSettingsBytes, all.SettingsBytes, len(config.KafkaSettings),
			func(t *wire.TopicInfo) int { return len(t.Config.KafkaSettings) }),
	)
}
