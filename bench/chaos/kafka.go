package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// kafkaGroup is the name of the consumer group that replaces the load's last subscription.
const kafkaGroup = "chaos"

// kafkaLimit is what a failover may cost a client that must poll for the new leader.
var kafkaLimit = fault.Limit{P50: time.Second, Max: 3 * time.Second}

// metadataMinAge replaces franz-go's default of 5 s. A pause would otherwise measure only that timer whenever a failure
// follows another change of leader, such as the return of a leadership to its preferred broker.
const metadataMinAge = 250 * time.Millisecond

// kafkaScenarios returns variants of some scenarios in which the load uses Kafka's protocol.
func kafkaScenarios(all []fault.Scenario) (variants []fault.Scenario) {
	for _, v := range []struct {
		name  string
		limit fault.Limit
	}{
		{"leader", kafkaLimit}, {"partition-leader", fault.Limit{}}, {"stop-leader", fault.Limit{}},
		{"powercut-all", fault.Limit{}}, {"roll", kafkaLimit}, {"grow-shrink-kill", fault.Limit{}},
	} {
		s := all[slices.IndexFunc(all, func(s fault.Scenario) bool { return s.Name == v.name })]
		s.Name, s.Kafka, s.Limit, s.Doc = "kafka-"+v.name, true, v.limit, "like "+v.name+", with Kafka producers and a consumer group"
		if v.name != "powercut-all" { // franz-go may give up its session while no broker runs.
			s.Must = append(slices.Clone(s.Must), fault.Never("kafka_rebalances"))
		}
		// A Kafka client waits for a silent broker until its request times out, whoever leads by then.
		s.Stalls = s.Stalls || v.name == "stop-leader"
		variants = append(variants, s)
	}
	coordinator := variants[0]
	coordinator.Name, coordinator.Target = "kafka-coordinator", fault.Coordinator
	coordinator.Doc = "the coordinator of a Kafka consumer group is killed (SIGKILL): no commit may be lost, and no rebalance may follow"
	return append(variants, coordinator)
}

// kafkaCodecs are used by the producers in turn.
var kafkaCodecs = []kgo.CompressionCodec{kgo.SnappyCompression(), kgo.NoCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()}

// openKafkaProducer opens a producer that is idempotent and retries without a limit.
func (l *load) openKafkaProducer(seeds []string) (sendFunc, error) {
	p, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(metadataMinAge),
		kgo.ProducerBatchCompression(kafkaCodecs[len(l.kafkaProducers)%len(kafkaCodecs)]))
	if err != nil {
		return nil, err
	}
	l.kafkaProducers = append(l.kafkaProducers, p)
	return func(ctx context.Context, r client.Record, answered func(client.Receipt, error)) {
		record := &kgo.Record{Topic: topic, Partition: int32(*r.Partition), Value: r.Value}
		p.Produce(context.WithoutCancel(ctx), record, func(r *kgo.Record, err error) {
			answered(client.Receipt{Partition: protocol.Partition(r.Partition), Offset: protocol.Offset(r.Offset)}, err)
		})
	}, nil
}

// groupMember is the only member of the load's consumer group, so that nobody else moves its offsets and every new
// generation is a needless rebalance.
type groupMember struct {
	client      *kgo.Client
	last        []atomic.Pointer[kgo.Record] // the latest delivery of each partition
	lost        atomic.Int64                 // how often it had to give up partitions
	fault.Tally                              // counts rebalances and checked commits
}

// joinGroup starts the consumer group as subscription s. It runs until ctx ends.
func (l *load) joinGroup(ctx context.Context, seeds []string, s int) (err error) {
	g := &groupMember{last: make([]atomic.Pointer[kgo.Record], l.partitions), Tally: fault.Tally{Name: "kafka"}}
	lost := func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
		if ctx.Err() == nil {
			g.lost.Add(int64(len(partitions[topic])))
		}
	}
	g.client, err = kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.ConsumerGroup(kafkaGroup), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.MetadataMinAge(metadataMinAge), kgo.OnPartitionsRevoked(lost), kgo.OnPartitionsLost(lost),
		kgo.AlwaysRetryEOF()) // franz-go otherwise takes a kill during a connection's first request for missing SASL.
	if err != nil {
		return err
	}
	l.group = g
	l.consumers.Go(func() { l.poll(ctx, s) })
	l.consumers.Go(func() { g.commit(ctx, &l.Tally) })
	return nil
}

// poll passes the group's records to the checkers. The client handles failovers, so any error that it reports is a
// violation. It also reports, and retries, a join for which no broker was running.
func (l *load) poll(ctx context.Context, s int) {
	for {
		fetches := l.group.client.PollFetches(ctx)
		if ctx.Err() != nil {
			return
		}
		fetches.EachError(func(_ string, part int32, err error) {
			if !errors.As(err, new(*kgo.ErrGroupSession)) || !errors.Is(err, syscall.ECONNREFUSED) {
				l.Violation("consumer group, partition %d: %v", part, err)
			}
		})
		fetches.EachRecord(func(r *kgo.Record) {
			l.take(s, &client.Message{Partition: protocol.Partition(r.Partition), Offset: protocol.Offset(r.Offset), Record: client.Record{Value: r.Value}})
			l.group.last[r.Partition].Store(r)
		})
	}
}

// commit commits what was delivered, until ctx ends. Before each commit it reads the previous one back, because the next
// one would hide its loss.
func (g *groupMember) commit(ctx context.Context, violations *fault.Tally) {
	confirmed, attempted := make([]int64, len(g.last)), make([]int64, len(g.last))
	generation := int32(-1)
	for testbed.Sleep(ctx, commitEach) == nil {
		if _, now := g.client.GroupMetadata(); now > generation {
			if generation > 0 {
				g.Count("rebalances", 1)
			}
			generation = now
		}
		stored, err := kadm.NewClient(g.client).FetchOffsets(ctx, kafkaGroup)
		if err != nil || stored.Error() != nil {
			continue
		}
		var records []*kgo.Record
		for part := range g.last {
			o, _ := stored.Lookup(topic, int32(part))
			if at := max(o.At, 0); at < confirmed[part] || at > attempted[part] {
				violations.Violation("consumer group, partition %d: the committed offset is %d, but %d was confirmed and at most %d was sent",
					part, at, confirmed[part], attempted[part])
			}
			if r := g.last[part].Load(); r != nil && r.Offset >= attempted[part]-1 { // not an earlier one that was delivered again
				records, attempted[part] = append(records, r), r.Offset+1
			}
		}
		if len(records) == 0 || g.client.CommitRecords(ctx, records...) != nil {
			continue
		}
		for _, r := range records {
			confirmed[r.Partition] = r.Offset + 1
		}
		g.Count("commits", 1)
	}
}

// aimAtCoordinator makes the coordinator of the load's consumer group the victim of an event.
func (r *run) aimAtCoordinator(ctx context.Context, e *Event) error {
	return fault.Within(ctx, aimLimit, func(ctx context.Context) error {
		if r.load.group.Counted()["commits"] == 0 {
			return errors.New("the consumer group has not committed yet")
		}
		found := kadm.NewClient(r.load.group.client).FindGroupCoordinators(ctx, kafkaGroup)[kafkaGroup]
		if found.Err != nil {
			return fmt.Errorf("find the coordinator: %w", found.Err)
		}
		e.Victims = []int{int(found.NodeID)}
		return nil
	})
}
