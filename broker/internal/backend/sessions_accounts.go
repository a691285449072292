package backend

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// sessionsPart is the part of a stored quota, as a divisor, that sessions may use even if topics have taken all of
	// it.
	sessionsPart = 16
)

// sessionAccounts implements sessionstore.Accounts.
type sessionAccounts struct{ b *Backend }

func identityOf(owner string) string {
	identity, _, _ := strings.Cut(owner, protocol.SubjectSeparator)
	return identity
}

func (a sessionAccounts) Account(owner string) string {
	return a.b.tables.Table().ChargedAccount(identityOf(owner), "")
}

func (a sessionAccounts) Separate(x, y string) bool {
	t := a.b.tables.Table()
	ofX, ofY := t.TenantPrefixes(identityOf(x)), t.TenantPrefixes(identityOf(y))
	return len(ofX)+len(ofY) > 0 && !slices.ContainsFunc(ofX, func(prefix string) bool { return slices.Contains(ofY, prefix) })
}

func (a sessionAccounts) Deleted(owner string) bool {
	_, exists := a.b.tables.Table().Find(identityOf(owner))
	// The cluster's own names have no record either, but they are not valid identities.
	return !exists && protocol.ValidIdentity(identityOf(owner))
}

func (a sessionAccounts) CheckJoin(client string, g wire.SessionGroup, name string, exists bool) error {
	return a.b.table().CheckSharedSubscription(client, g.Owner, cmp.Or(g.AwaitedTopic, a.b.topic(g.Topic).Name), name, exists)
}

func (a sessionAccounts) CheckStored(account string, bytes int) (limited bool, _ error) {
	r, ok := a.b.tables.Table().Find(account)
	if !ok || r.Quota.StoredBytes == 0 {
		return false, nil
	}
	if quota := float64(r.Quota.StoredBytes); float64(bytes) > quota/sessionsPart && float64(bytes) > quota-a.b.inventory().UsedBy(r).Bytes {
		return true, protocol.Errorf(protocol.CodeLimitExceeded,
			"the MQTT sessions of %s would store about %d bytes, which together with its topics exceeds its quota of %d", account, bytes, r.Quota.StoredBytes)
	}
	return true, nil
}

// ensureChargedTopic is ensureTopic for a topic of MQTT clients. If a stored quota covers the topic, it gets a size
// limit that takes at most half of what the quota has left.
//
// A full quota still allows the smallest size, because a will has nobody to report a refusal to. The excess is bounded,
// since only the operator's rules name such topics.
func (b *Backend) ensureChargedTopic(ctx context.Context, name string, partitions uint32, config wire.TopicConfig) (*wire.TopicInfo, error) {
	if t := b.cfg.Meta.Metadata().Topic(name); t != nil {
		return t, nil
	}
	if room, limited := b.tables.Table().RoomFor(name, b.inventory()); limited {
		config = b.fitQuota(config, topicrules.MaxRetentionBytes, room/2/float64(partitions))
	}
	return b.ensureTopic(ctx, name, partitions, config)
}
