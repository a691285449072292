package broker

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// transactionTest uses one topic, whose name is also that of its transactional ID and of its group.
type transactionTest struct {
	*testing.T
	ctx  context.Context
	name string
	opts []kgo.Opt
}

func (x *transactionTest) client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kafkaClient(append(opts, x.opts...)...)
	require.NoError(x, err)
	x.Cleanup(cl.Close)
	return cl
}

// begin begins a transaction and writes a record to it.
func (x *transactionTest) begin(cl *kgo.Client, value string) {
	require.NoError(x, cl.BeginTransaction())
	require.NoError(x, cl.ProduceSync(x.ctx, &kgo.Record{Topic: x.name, Key: []byte(value), Value: []byte(value)}).FirstErr())
}

// read returns the values of the topic up to and including last.
func (x *transactionTest) read(level kgo.IsolationLevel, last string) (values []string) {
	cl := x.client(kgo.ConsumeTopics(x.name), kgo.FetchIsolationLevel(level))
	for len(values) == 0 || values[len(values)-1] != last {
		fetches := cl.PollFetches(x.ctx)
		require.NoError(x, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	return values
}

func TestKafkaTransactions(t *testing.T) {
	skipIfShort(t)
	simulateKafka(t, func(t *testing.T) {
		p := newClusterWith(t, 3, func(cfg Config) Config {
			cfg.Kafka.Listen = "127.0.0.1:0"
			return cfg
		})
		for protocol, versions := range map[string]*kversion.Versions{"kip98": kversion.V3_7_0(), "kip890": kversion.Stable()} {
			for _, policy := range []string{"delete", "compact"} {
				t.Log(protocol, policy)
				ctx, cancel := context.WithTimeout(t.Context(), soon)
				t.Cleanup(cancel)
				x := &transactionTest{t, ctx, protocol + "-" + policy, []kgo.Opt{
					kgo.SeedBrokers(p.any().KafkaAddr()), kgo.MaxVersions(versions), kgo.ProducerLinger(0), kgo.MetadataMinAge(10 * time.Millisecond),
					kgo.Dialer(host.Network.DialContext),
					kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }),
				}}
				_, err := kadm.NewClient(x.client()).CreateTopic(ctx, 1, 3, map[string]*string{"cleanup.policy": &policy}, x.name)
				require.NoError(t, err)
				x.commitAbortAndFence(protocol == "kip890")
				if policy == "delete" {
					x.commitOffsets()
				}
			}
		}
	})
}

func (x *transactionTest) commitAbortAndFence(bumps bool) {
	first, admin := x.client(kgo.TransactionalID(x.name)), kadm.NewClient(x.client())
	x.begin(first, "committed")
	require.NoError(x, first.EndTransaction(x.ctx, kgo.TryCommit))
	x.begin(first, "aborted")
	require.NoError(x, first.EndTransaction(x.ctx, kgo.TryAbort))
	x.begin(first, "fenced")

	described, err := admin.DescribeTransactions(x.ctx, x.name)
	require.NoError(x, err)
	d := described[x.name]
	require.Equal(x, "Ongoing", d.State)
	require.True(x, d.Topics.Lookup(x.name, 0))
	require.Equal(x, bumps, d.ProducerEpoch == 2)
	listed, err := admin.ListTransactions(x.ctx, []int64{d.ProducerID}, []string{"Ongoing"})
	require.NoError(x, err)
	require.Equal(x, []string{x.name}, listed.TransactionalIDs())
	producers, err := admin.DescribeProducers(x.ctx, d.Topics)
	require.NoError(x, err)
	require.Equal(x, d.ProducerID, producers.SortedProducers()[0].ProducerID)
	stable, err := admin.ListCommittedOffsets(x.ctx, x.name)
	require.NoError(x, err)
	end, err := admin.ListEndOffsets(x.ctx, x.name)
	require.NoError(x, err)
	require.Equal(x, []int64{4, 5}, []int64{stable[x.name][0].Offset, end[x.name][0].Offset})

	second := x.client(kgo.TransactionalID(x.name))
	x.begin(second, "last")
	require.ErrorIs(x, first.EndTransaction(x.ctx, kgo.TryCommit), kerr.ProducerFenced)
	require.NoError(x, second.EndTransaction(x.ctx, kgo.TryCommit))
	require.Equal(x, []string{"committed", "last"}, x.read(kgo.ReadCommitted(), "last"))
	require.Equal(x, []string{"committed", "aborted", "fenced", "last"}, x.read(kgo.ReadUncommitted(), "last"))
}

// commitOffsets consumes the topic in a transaction that aborts, and again in one that commits.
func (x *transactionTest) commitOffsets() {
	session, err := kgo.NewGroupTransactSession(append(x.opts, kgo.TransactionalID(x.name), kgo.ConsumerGroup(x.name),
		kgo.ConsumeTopics(x.name), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(10*time.Millisecond))...)
	require.NoError(x, err)
	defer session.Close()
	for _, commit := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		require.Len(x, session.PollFetches(x.ctx).Records(), 2)
		require.NoError(x, session.Begin())
		committed, err := session.End(x.ctx, commit)
		require.NoError(x, err)
		require.EqualValues(x, commit, committed)
	}
	for {
		topics := []kmsg.OffsetFetchRequestTopic{{Topic: x.name, Partitions: []int32{0}}}
		resp, err := (&kmsg.OffsetFetchRequest{Group: x.name, Topics: topics, RequireStable: true}).RequestWith(x.ctx, session.Client())
		require.NoError(x, err)
		if p := resp.Topics[0].Partitions[0]; p.ErrorCode != kerr.UnstableOffsetCommit.Code {
			require.EqualValues(x, 7, p.Offset)
			return
		}
	}
}
