package client

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ImportLog takes one step of copying another system's log into a partition with the same offsets, as `trunkline kafka
// import` does. It fills in the step's Topic, and retries until ctx ends. The result says where the partition stands,
// which is not where the step ends if another importer was faster. It requires the role administer.
// The steps of a restore need only the role manage, but level 10.
func (a *Admin) ImportLog(ctx context.Context, topic string, step wire.ImportLog) (wire.ImportPosition, error) {
	resp, err := a.doOnPartition(ctx, topic, step.Partition, 0, func(id protocol.TopicID) *wire.Request {
		step.Topic = id
		return &wire.Request{ImportLog: &step}
	})
	if err == nil && resp.ImportLog == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return wire.ImportPosition{}, fmt.Errorf("trunkline: import into %s/%d: %w", topic, step.Partition, a.c.closedOr(err))
	}
	return *resp.ImportLog, nil
}

// ResumeTopic ends the hold of a topic that was restored or imported. The topic then accepts writes, its retention and
// expiry times apply, and its work queues deliver their messages and send their receipts, dead letters and forwards.
// The call changes no other topic, and fails if the import has not finished. It needs the role manage.
func (a *Admin) ResumeTopic(ctx context.Context, topic string) error {
	const concurrency = 8
	unfinished := fmt.Errorf("trunkline: resume topic %q: %w", topic, protocol.Errorf(protocol.CodeInvalidRequest,
		"its import has not finished: repeat the import, or delete the topic"))
	t, err := a.DescribeTopic(ctx, topic)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(t.Partitions, func(p PartitionDescription) bool { return p.Hold == wire.RestoreRunning }) {
		return unfinished
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrency)
	for _, p := range t.Partitions {
		group.Go(func() error {
			at, err := a.ImportLog(ctx, topic, wire.ImportLog{Partition: p.Partition, Action: wire.RestoreResume})
			if err == nil && at.Phase.Held() {
				return unfinished
			}
			return err
		})
	}
	return group.Wait()
}

// Recoveries returns how many restores and recoveries may have lost data in the cluster, as of the client's latest
// connection. After the first, new partitions do not begin at offset 0, and so cannot import a log.
func (a *Admin) Recoveries() int { return int(a.c.cluster.Generation()) }
