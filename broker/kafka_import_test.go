package broker

import (
	"cmp"
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/internal/ops/kafkaimport"
	"github.com/trunkline/trunkline/protocol"
)

// runImportTest imports from a second cluster, which stands in for Kafka. `make kafka-import` uses the real one.
func runImportTest(t *testing.T, settings string, test func(source, target *tableTest, importer func(kafkaimport.Options) *kafkaimport.Importer)) {
	runTableTest(t, 1, settings, func(source *tableTest) {
		p := newClusterWith(source.T, 1, func(cfg Config) Config {
			cfg.Kafka.Listen, cfg.Topics.RetainEvery = "127.0.0.1:0", time.Second
			return cfg
		})
		defer p.closeAll()
		target := &tableTest{T: source.T, ctx: source.ctx, p: p, native: p.sdk(source.ctx)}
		defer target.native.Close(source.ctx)
		target.kafka = target.client()
		test(source, target, func(o kafkaimport.Options) *kafkaimport.Importer { return source.importer(target.native, o) })
	})
}

func (x *tableTest) importer(target *client.Client, o kafkaimport.Options) *kafkaimport.Importer {
	o.Source = kafkaimport.Source{Brokers: []string{x.p.any().KafkaAddr()}, Dial: host.Network.DialContext}
	o.Out, o.SkipAccess = cmp.Or(o.Out, x.Output()), true
	im, err := kafkaimport.New(target, o)
	require.NoError(x, err)
	x.Cleanup(im.Close)
	return im
}

func TestKafkaImportServesEveryReader(t *testing.T) {
	runImportTest(t, "retention.ms=-1", func(source, x *tableTest, importer func(kafkaimport.Options) *kafkaimport.Importer) {
		ctx, writer, old := x.ctx, source.client(kgo.TransactionalID("writer")), kadm.NewClient(source.kafka)
		at := func(o int64) kadm.Offsets {
			return kadm.OffsetsList{{Topic: "records", At: o, LeaderEpoch: -1}}.Offsets()
		}
		source.write(source.kafka, "a=0 a=1")
		_, err := old.DeleteRecords(ctx, at(1))
		require.NoError(x, err)
		require.NoError(x, importer(kafkaimport.Options{}).DryRun(ctx))
		_, err = x.native.Admin().DescribeTopic(ctx, "records")
		require.ErrorIs(x, err, client.ErrTopicNotFound)

		followed, follower, cutover := make(chan error, 1), importer(kafkaimport.Options{}), importer(kafkaimport.Options{})
		go func() { followed <- follower.Run(ctx) }()
		for _, commit := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit, kgo.TryAbort} {
			require.NoError(x, writer.BeginTransaction())
			source.write(writer, "b= c")
			time.Sleep(time.Second)
			require.ErrorContains(x, cutover.Cutover(ctx, 0), "open transaction")
			require.NoError(x, writer.EndTransaction(ctx, commit))
		}
		time.Sleep(2 * time.Second)
		x.has("1:a=1 5:b= 6:c")
		_, err = x.native.Publish(ctx, "records", client.Record{})
		require.ErrorContains(x, err, "being imported")
		require.ErrorIs(x, x.kafka.ProduceSync(ctx, &kgo.Record{}).FirstErr(), kerr.PolicyViolation)

		require.NoError(x, old.CommitAllOffsets(ctx, "billing", at(7)))
		require.NoError(x, cutover.Cutover(ctx, time.Second))
		require.NoError(x, <-followed)
		offsets, err := x.native.Admin().GroupOffsets(ctx, "records")
		require.NoError(x, err)
		require.Equal(x, []client.GroupOffset{{Group: "billing", Offset: 7}}, offsets["records"])
		lags, err := x.native.Admin().GroupLag(ctx, "records", offsets["records"])
		require.NoError(x, err)
		require.Zero(x, lags[0].Records)
		x.write(x.kafka, "d=1")
		x.has("1:a=1 5:b= 6:c 11:d=1")

		worker, err := x.native.Worker(ctx, "records", "jobs", client.StartAt(client.Earliest()))
		require.NoError(x, err)
		for _, want := range []int{1, 5, 6, 11} {
			job, err := worker.Receive(ctx)
			require.NoError(x, err)
			require.EqualValues(x, want, job.Offset)
			require.NoError(x, worker.Ack(job))
		}
		require.NoError(x, worker.Close(ctx))

		dir := x.TempDir()
		manifest, err := archive.Export(ctx, x.native, "records", dir, archive.ExportOptions{})
		require.NoError(x, err)
		require.Empty(x, manifest.Losses())
		require.NoError(x, x.native.Admin().DeleteTopic(ctx, "records"))
		_, err = archive.Import(ctx, x.native, dir, archive.ImportOptions{Subscriptions: true, Warnings: io.Discard})
		require.NoError(x, err)
		x.has("1:a=1 5:b= 6:c 11:d=1")
	})
}

func TestKafkaImportNoticesAMissedTombstoneAndARecreatedSource(t *testing.T) {
	const settings = "cleanup.policy=compact segment.ms=1000 delete.retention.ms=1000"
	runImportTest(t, settings, func(source, x *tableTest, importer func(kafkaimport.Options) *kafkaimport.Importer) {
		im := importer(kafkaimport.Options{Once: true})
		compact := func(records string) {
			for _, r := range []string{records, "z=1"} {
				source.write(source.kafka, r)
				time.Sleep(20 * time.Second)
			}
		}
		compact("a=1 b=1 b=2")
		require.NoError(x, im.Run(x.ctx))
		x.has("0:a=1 2:b=2 3:z=1")
		require.Equal(x, "2", x.get("b"))
		compact("a")
		require.ErrorContains(x, im.Cutover(x.ctx, 0), "only Trunkline has the record at offset 0")

		followed, follower := make(chan error, 1), importer(kafkaimport.Options{})
		go func() { followed <- follower.Run(x.ctx) }()
		time.Sleep(time.Second)
		require.NoError(x, source.native.Admin().DeleteTopic(x.ctx, "records"))
		source.p.topic("records", 1, 1)
		require.ErrorContains(x, <-followed, "re-created")
		require.ErrorContains(x, im.Run(x.ctx), "1 topic cannot be imported")
	})
}

func TestKafkaImportIsThrottledAndFollowsNewPartitionsAndTopics(t *testing.T) {
	runImportTest(t, "compression.type=uncompressed", func(source, x *tableTest, importer func(kafkaimport.Options) *kafkaimport.Importer) {
		source.write(source.kafka, "a="+strings.Repeat("x", 10_000))
		ctx, cancel := context.WithCancel(x.ctx)
		defer cancel()
		followed, follower := make(chan error, 1), importer(kafkaimport.Options{BytesPerSecond: 1000})
		go func() { followed <- follower.Run(ctx) }()
		time.Sleep(5 * time.Second)
		require.Empty(x, x.readNative())
		_, err := source.native.Admin().AlterTopic(ctx, "records", client.TopicChange{Partitions: new(2)})
		require.NoError(x, err)
		source.p.topic("later", 2, 1)
		time.Sleep(40 * time.Second)
		require.Equal(x, source.readNative(), x.readNative())
		for _, name := range []string{"records", "later"} {
			d, err := x.native.Admin().DescribeTopic(ctx, name)
			require.NoError(x, err)
			require.Len(x, d.Partitions, 2)
		}
		cancel()
		require.ErrorIs(x, <-followed, context.Canceled)
	})
}

func TestKafkaImportKeepsTimestampsInOtherUnits(t *testing.T) {
	runImportTest(t, "retention.ms=-1", func(source, x *tableTest, importer func(kafkaimport.Options) *kafkaimport.Importer) {
		stamps := []int64{17e11, 17e14, 17e17, 5}
		for _, ms := range stamps {
			_, err := source.native.Publish(x.ctx, "records", client.Record{Timestamp: time.UnixMilli(ms)})
			require.NoError(x, err)
		}
		require.NoError(x, importer(kafkaimport.Options{}).Cutover(x.ctx, 0))
		reader, err := x.native.Reader(x.ctx, "records", client.StartAt(client.Earliest()))
		require.NoError(x, err)
		defer reader.Close(x.ctx)
		for _, ms := range stamps {
			m, err := reader.Receive(x.ctx)
			require.NoError(x, err)
			require.Equal(x, ms, m.Timestamp.UnixMilli())
		}
		found, err := kadm.NewClient(x.kafka).ListOffsetsAfterMilli(x.ctx, 18e11, "records")
		require.NoError(x, err)
		require.EqualValues(x, 1, found["records"][0].Offset)
	})
}

func TestKafkaImportStopsCompactingWhenTheSourceDoes(t *testing.T) {
	runImportTest(t, "cleanup.policy=compact segment.ms=1000", func(source, x *tableTest, importer func(kafkaimport.Options) *kafkaimport.Importer) {
		followed, follower := make(chan error, 1), importer(kafkaimport.Options{})
		go func() { followed <- follower.Run(x.ctx) }()
		time.Sleep(time.Second)
		source.configure("cleanup.policy=delete")
		for range 3 {
			source.write(source.kafka, "a=1")
			time.Sleep(5 * time.Second)
		}
		x.has("0:a=1 1:a=1 2:a=1")
		require.NoError(x, importer(kafkaimport.Options{}).Cutover(x.ctx, 0))
		require.NoError(x, <-followed)
	})
}

func TestKafkaImportIgnoresTheSourceAfterACutover(t *testing.T) {
	for name, change := range map[string]func(*tableTest){
		"re-created": func(source *tableTest) {
			require.NoError(source, source.native.Admin().DeleteTopic(source.ctx, "records"))
			source.p.topic("records", 1, 1)
		},
		"extended": func(source *tableTest) {
			_, err := source.native.Admin().AlterTopic(source.ctx, "records", client.TopicChange{Partitions: new(2)})
			require.NoError(source, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runImportTest(t, "retention.ms=-1", func(source, x *tableTest, importer func(kafkaimport.Options) *kafkaimport.Importer) {
				followed, follower := make(chan error, 1), importer(kafkaimport.Options{})
				go func() { followed <- follower.Run(x.ctx) }()
				time.Sleep(2 * time.Second)
				require.NoError(x, importer(kafkaimport.Options{}).Cutover(x.ctx, 0))
				change(source)
				time.Sleep(5 * time.Second)
				d, err := x.native.Admin().DescribeTopic(x.ctx, "records")
				require.NoError(x, err)
				require.Len(x, d.Partitions, 1)
				require.NoError(x, <-followed)
			})
		})
	}
}

func TestKafkaCutoverWarnsOfAGroupsOtherTopics(t *testing.T) {
	runImportTest(t, "retention.ms=-1", func(source, x *tableTest, importer func(kafkaimport.Options) *kafkaimport.Importer) {
		source.p.topic("other", 1, 1)
		offsets := kadm.OffsetsList{{Topic: "records", LeaderEpoch: -1}, {Topic: "other", LeaderEpoch: -1}}
		require.NoError(x, kadm.NewClient(source.kafka).CommitAllOffsets(x.ctx, "billing", offsets.Offsets()))
		cutOver := func(topic string) string {
			var out strings.Builder
			require.NoError(x, importer(kafkaimport.Options{Topics: []string{topic}, Out: &out}).Cutover(x.ctx, 0))
			return out.String()
		}
		require.Contains(x, cutOver("records"), `group "billing" has offsets on other too`)
		require.NotContains(x, cutOver("other"), "warning: group")
	})
}

func TestKafkaCutoverKeepsTheBacklogOfAShareGroup(t *testing.T) {
	runImportTest(t, "retention.ms=-1", func(source, x *tableTest, importer func(kafkaimport.Options) *kafkaimport.Importer) {
		im, admin := importer(kafkaimport.Options{Once: true}), kadm.NewClient(source.kafka)
		source.p.topic("dead", 1, 1)
		source.write(source.kafka, "a=1 b=1 c=1")
		require.NoError(x, configureShareGroup(x.T, source.kafka, kafkasettings.ShareDeliveryLimit, "20"))
		require.NoError(x, configureShareGroup(x.T, source.kafka, kafkasettings.ShareDeadLetters, "dead"))
		for _, group := range []string{"g", "rehearsed"} {
			_, err := admin.AlterShareGroupOffsets(x.ctx, group, kadm.OffsetsList{{Topic: "records", At: 1}}.Offsets())
			require.NoError(x, err)
		}
		require.ErrorContains(x, importer(kafkaimport.Options{Topics: []string{"records"}}).Cutover(x.ctx, 0), "dead")
		require.NoError(x, im.Run(x.ctx))
		rehearsal, err := x.native.Worker(x.ctx, "records", "rehearsed", client.StartAt(client.Latest()))
		require.NoError(x, err)
		require.ErrorContains(x, im.Cutover(x.ctx, 0), "stop its workers")
		require.NoError(x, rehearsal.Close(x.ctx))
		require.NoError(x, im.Cutover(x.ctx, 0))

		for _, group := range []string{"g", "rehearsed"} {
			jobs, err := x.native.LeaseJobs(x.ctx, "records", group, client.LeaseOptions{Max: 10})
			require.NoError(x, err)
			require.Len(x, jobs, 2)
			require.Equal(x, "bc", string(jobs[0].Key)+string(jobs[1].Key))
		}
		policy, err := x.native.Admin().SubscriptionPolicy(x.ctx, "records", "g")
		require.NoError(x, err)
		require.Equal(x, client.JobPolicy{Lease: 30 * time.Second, MaxAttempts: 20, DeadLetterTopic: "dead"}, policy.JobPolicy)
	})
}

func TestKafkaDryRunRefusesTooManyReplicas(t *testing.T) {
	runImportTest(t, "retention.ms=-1", func(_, x *tableTest, importer func(kafkaimport.Options) *kafkaimport.Importer) {
		var out strings.Builder
		require.Error(x, importer(kafkaimport.Options{Replicas: 2, Out: &out}).DryRun(x.ctx))
		require.Contains(x, out.String(), "2 replicas, but the cluster has 1 active broker")
	})
}

func TestKafkaCutoverRewindsNoGroup(t *testing.T) {
	runImportTest(t, "retention.ms=-1", func(source, x *tableTest, importer func(kafkaimport.Options) *kafkaimport.Importer) {
		commit := func(on *tableTest, group string, at int64) {
			offsets := kadm.OffsetsList{{Topic: "records", At: at, LeaderEpoch: -1}}
			require.NoError(x, kadm.NewClient(on.kafka).CommitAllOffsets(x.ctx, group, offsets.Offsets()))
		}
		im := importer(kafkaimport.Options{Once: true})
		source.write(source.kafka, "a=1 b=1 c=1")
		require.NoError(x, im.Run(x.ctx))
		commit(source, "ahead", 2)
		commit(source, "behind", 2)
		commit(x, "ahead", 3)
		commit(x, "behind", 1)
		require.ErrorContains(x, im.Cutover(x.ctx, 0), `"ahead" has committed offset 3 on records/0 here, but only 2 in Kafka`)

		_, err := kadm.NewClient(source.kafka).DeleteGroup(x.ctx, "ahead")
		require.NoError(x, err)
		require.NoError(x, im.Cutover(x.ctx, 0))
		offsets, err := x.native.Admin().GroupOffsets(x.ctx, "records")
		require.NoError(x, err)
		require.Equal(x, []client.GroupOffset{{Group: "ahead", Offset: 3}, {Group: "behind", Offset: 2}}, offsets["records"])
	})
}

func TestImportedGroupsContinueUnderAccessControl(t *testing.T) {
	runTableTest(t, 1, "retention.ms=-1", func(source *tableTest) {
		s, ctx := newSecuredKafka(source.T), source.ctx
		source.write(source.kafka, "a=1 b=1")
		users := map[string][]client.Rule{
			"acl":    aclRules("read:topic:records read:group:acl"),
			"role":   {consumes("records", "role")},
			"tenant": {{Role: protocol.RoleManage, Topics: "tenant.*"}, {Role: protocol.RoleManage, Topics: "records"}},
		}
		for group := range users {
			offsets := kadm.OffsetsList{{Topic: "records", At: 1, LeaderEpoch: -1}}
			require.NoError(s, kadm.NewClient(source.kafka).CommitAllOffsets(ctx, group, offsets.Offsets()))
		}
		mover, _ := s.login(s.user("mover", client.Rule{Role: protocol.RoleAdminister}))
		require.NoError(s, source.importer(mover, kafkaimport.Options{}).Cutover(ctx, 0))
		for name, rules := range users {
			_, consumer := s.login(s.user(name, rules...), kgo.ConsumerGroup(name), kgo.ConsumeTopics("records"))
			fetched := consumer.PollFetches(ctx)
			require.NoError(s, fetched.Err(), name)
			require.EqualValues(s, 1, fetched.Records()[0].Offset, name)
			require.NoError(s, consumer.CommitUncommittedOffsets(ctx), name)
		}
	})
}

func TestImportedShareGroupsContinueAmidTransactionsUnderAccessControl(t *testing.T) {
	runTableTest(t, 1, "retention.ms=-1", func(source *tableTest) {
		s, ctx, writer := newSecuredKafka(source.T), source.ctx, source.client(kgo.TransactionalID("writer"))
		for _, commit := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
			require.NoError(s, writer.BeginTransaction())
			source.write(writer, "a=1")
			require.NoError(s, writer.EndTransaction(ctx, commit))
		}
		users := map[string][]client.Rule{
			"acl":    aclRules("read:topic:records read:group:acl"),
			"role":   {consumes("records", "role")},
			"tenant": {{Role: protocol.RoleManage, Topics: "tenant.*"}, {Role: protocol.RoleManage, Topics: "records"}},
		}
		for group := range users {
			atMarker := kadm.OffsetsList{{Topic: "records", At: 1}}
			_, err := kadm.NewClient(source.kafka).AlterShareGroupOffsets(ctx, group, atMarker.Offsets())
			require.NoError(s, err)
		}
		mover, _ := s.login(s.user("mover", client.Rule{Role: protocol.RoleAdminister}))
		require.NoError(s, source.importer(mover, kafkaimport.Options{}).Cutover(ctx, 0))
		for name, rules := range users {
			_, consumer := s.login(s.user(name, rules...), kgo.ShareGroup(name), kgo.ConsumeTopics("records"))
			fetched := consumer.PollFetches(ctx)
			require.NoError(s, fetched.Err(), name)
			require.Len(s, fetched.Records(), 1, name)
			require.EqualValues(s, 4, fetched.Records()[0].Offset, name)
		}
	})
}

func TestTheCutoverCopiesTheLatestACLs(t *testing.T) {
	simulateSecuredKafka(t, func(source *securedKafka) {
		s, ctx, read := newSecuredKafka(source.T), source.Context(), aclRules("read:topic:*")
		_, err := source.kafka.CreateTopic(ctx, 1, 1, nil, "salaries")
		require.NoError(s, err)
		source.user("contractor", read...)
		source.user("payroll")
		token := source.user("mover", client.Rule{Role: protocol.RoleAdminister})
		mover, _ := s.login(s.user("mover", client.Rule{Role: protocol.RoleAdminister}))
		im, err := kafkaimport.New(mover, kafkaimport.Options{
			Topics: []string{"salaries"}, Once: true, Out: s.Output(), Source: kafkaimport.Source{
				Brokers: []string{source.b.KafkaAddr()}, Dial: host.Network.DialContext,
				Mechanism: "PLAIN", User: "mover", Password: func() (string, error) { return token, nil },
			},
		})
		require.NoError(s, err)
		defer im.Close()
		rulesOf := func(name string) []client.Rule {
			id, err := s.native.Identity(ctx, name)
			require.NoError(s, err)
			return id.Rules
		}
		require.NoError(s, im.Run(ctx))
		require.Equal(s, aclRules("read:topic:salaries"), rulesOf("contractor"), "the topic calls was here before")

		for name, change := range map[string]client.IdentityChange{"contractor": {Revoke: read}, "payroll": {Grant: read}} {
			_, err = source.native.ChangeIdentity(ctx, name, change)
			require.NoError(s, err)
		}
		require.NoError(s, im.Cutover(ctx, 0))
		require.Empty(s, rulesOf("contractor"))
		require.Equal(s, aclRules("read:topic:salaries"), rulesOf("payroll"))
	})
}
