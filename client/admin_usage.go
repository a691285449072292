package client

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ReachedQuota describes a limit that has delayed or refused the clients of an account in the last 10 seconds.
type ReachedQuota struct {
	Account string
	Limit   string // "bytes_per_second", "records_per_second" or "connections"
	Value   uint64
	For     time.Duration // how long it has done so
}

func reachedQuotasOf(all []wire.ReachedQuota) (out []ReachedQuota) {
	for _, q := range all {
		out = append(out, ReachedQuota{q.Account, q.Limit, q.Value, time.Duration(q.SinceMillis) * time.Millisecond})
	}
	return out
}

// Usage describes what an account uses of its [Quota] on one broker.
type Usage struct {
	Broker      protocol.BrokerID
	Connections int
	// These counters grow only while the account has a limit on its rate.
	PublishedBytes, PublishedRecords, ConsumedBytes uint64
	// These figures cover the topics that the account manages in the whole cluster.
	Partitions, StoredBytes uint64
	Reached                 []ReachedQuota
}

// Usage returns the usage of an account on each responding broker. An account is an identity that has no Owner.
func (a *Admin) Usage(ctx context.Context, account string) (all []Usage, err error) {
	brokers := a.brokers()
	answers := a.broadcast(ctx, brokers, &wire.Request{ReadUsage: &wire.ReadUsage{Account: account}})
	for _, id := range brokers {
		ans := answers[id]
		if ans.err != nil || ans.resp.ReadUsage == nil {
			err = morePermanent(err, cmp.Or(ans.err, errEmptyResponse))
			continue
		}
		u := ans.resp.ReadUsage
		all = append(all, Usage{id, int(u.Connections), u.PublishedBytes, u.PublishedRecords, u.ConsumedBytes, u.Partitions, u.StoredBytes, reachedQuotasOf(u.Reached)})
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("trunkline: usage of %q: %w", account, a.c.closedOr(err))
	}
	return all, nil
}
