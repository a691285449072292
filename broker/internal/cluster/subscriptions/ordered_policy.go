package subscriptions

import (
	"cmp"
	"context"
	"errors"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// RecordOrder stores the ordered policy that change returns before any partition has it, so that the topic cannot get more
// partitions from then on. If the topic's growth is no longer the one that the caller has checked, it stores nothing and
// reports that. It leaves an exclusive subscription as it is, because its consumers may refuse to share it.
func (r *Registry) RecordOrder(
	ctx context.Context, topic protocol.TopicID, name string, checked wire.Growth, change func(wire.Policy) wire.Policy,
) (grown bool, err error) {
	if !r.enabled() {
		return false, nil
	}
	unlock, err := r.Lock(ctx, topic, name)
	if err != nil {
		return false, err
	}
	defer unlock()
	err = r.cfg.Store.ChangeSubscription(ctx, topic, name, func(rec *meta.Subscription, found bool) bool {
		found = r.mergeCursors(key{topic, name}, rec) || found
		t, exists := r.cfg.Store.Image().Topic(topic)
		if grown = exists && t.Growth != checked; grown || found && !rec.Shared {
			return found
		}
		policy := change(*cmp.Or(decodePolicy(rec.Policy), &wire.Policy{}))
		rec.Shared, rec.Policy = true, string(policy.Append(nil))
		return true
	})
	if errors.Is(err, &protocol.Error{Code: protocol.CodeLimitExceeded}) { // A subscription works without a record too.
		return false, nil
	}
	return grown, retriable(err)
}
