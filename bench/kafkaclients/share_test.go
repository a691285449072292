package kafkaclients

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
)

// TestShareGroup follows a work queue with a Java and a Go worker through its life. It kills brokers, so it does not
// run in parallel with others.
func TestShareGroup(t *testing.T) {
	s := newSession(t)
	if target.nativeContext == "" {
		t.Skip("needs its own Trunkline cluster")
	}
	topic, dead := s.createTopic("jobs", 1, nil), s.createTopic("dead", 1, nil)
	s.expect("configs --alter --group NAME --add-config share.auto.offset.reset=earliest,share.delivery.count.limit=3,"+
		"errors.deadletterqueue.topic.name=NAME-dead", "Completed updating")
	native, err := testbed.Connect(s.ctx(), target.nativeContext, s.name)
	require.NoError(t, err)
	defer native.Close(t.Context())
	send := func(value string, r client.Record) client.MessageID {
		r.Value = []byte(value)
		receipt, err := native.Publish(s.ctx(), topic, r)
		require.NoError(t, err)
		return receipt.ID()
	}
	scheduled := send("scheduled", client.Record{DeliverAfter: time.Hour})
	for _, value := range []string{"reject", "release", "renew"} {
		s.produce(s.client, record(topic, 0, nil, []byte(value)))
	}
	send("urgent", client.Record{Priority: client.AtPriority(0)})

	worker := s.start("", java("java", "ShareWorker"), target.bootstrap, topic, s.name)
	worker.AwaitLines([]string{"reject", "release again in delivery 3", "renew again in delivery 1"})
	require.Equal(t, "urgent", worker.Lines()[0])
	s.awaitShareLag(1)
	require.ElementsMatch(t, []string{"reject", "release"}, xslices.Map(s.readAll(dead), func(r *kgo.Record) string { return string(r.Value) }))
	s.expect("share-groups --describe --group NAME --members", `NAME-jobs:0$`)
	require.NotContains(t, worker.Lines(), "scheduled")
	require.NoError(t, native.RescheduleMessage(s.ctx(), topic, scheduled, time.Now()))
	worker.AwaitLines([]string{"scheduled"})

	s.shareThroughFailures(native, topic, worker)
	send("stop", client.Record{})
	require.NoError(t, worker.Wait())
	s.expect("share-groups --list --state", `\bNAME Empty\b`)
	s.expect("share-groups --reset-offsets --group NAME --topic NAME-jobs --to-earliest --execute", "NAME NAME-jobs 0 0$")
	s.expect("share-groups --describe --group NAME", fmt.Sprintf("NAME NAME-jobs 0 0 %d$", s.ends(topic)[0]))
	s.expect("configs --describe --group NAME", "share.delivery.count.limit=3 ")
	s.expect("share-groups --delete --group NAME", "was successful")
}

// shareThroughFailures kills each broker in turn. Both workers must get jobs meanwhile, and together all of them.
func (s *session) shareThroughFailures(native *client.Client, topic string, javaWorker *process) {
	goWorker, err := native.Worker(s.ctx(), topic, s.name)
	require.NoError(s, err)
	ctx, cancel := context.WithCancel(s.Context())
	handled, stopped := make(chan string, 100_000), make(chan error)
	go func() {
		stopped <- goWorker.Run(ctx, func(_ context.Context, j *client.Job) error {
			handled <- string(j.Value)
			return nil
		})
	}()
	defer func() { cancel(); <-stopped }()
	var sent, byGo []string
	collect := func() []string {
		for len(handled) > 0 {
			byGo = append(byGo, <-handled)
		}
		return byGo
	}
	send := func() {
		var records []*kgo.Record
		for range 20 {
			sent = append(sent, fmt.Sprint("job", len(sent)))
			records = append(records, record(topic, 0, nil, []byte(sent[len(sent)-1])))
		}
		s.produce(s.client, records...)
	}
	for id := 1; id <= brokers; id++ {
		send()
		require.NoError(s, target.nodes.Kill(s.ctx(), id))
		before := len(sent)
		s.eventually(func(context.Context) error {
			send()
			isNew := func(job string) bool { return slices.Contains(sent[before:], job) }
			if !slices.ContainsFunc(collect(), isNew) || !slices.ContainsFunc(javaWorker.Lines(), isNew) {
				return fmt.Errorf("a worker has got no job since broker %d was killed", id)
			}
			return nil
		})
		require.NoError(s, target.nodes.Start(s.ctx(), id))
		s.awaitReplicas(topic)
	}
	s.awaitShareLag(0)
	require.Subset(s, slices.Concat(collect(), javaWorker.Lines()), sent)
}

func (s *session) awaitShareLag(want int64) {
	s.eventually(func(ctx context.Context) error {
		req := kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: s.name}}}
		resp, err := req.RequestWith(ctx, s.client)
		if err == nil && (len(resp.Groups[0].Topics) == 0 || resp.Groups[0].Topics[0].Partitions[0].Lag != want) {
			return fmt.Errorf("the lag is not %d: %+v", want, resp.Groups[0])
		}
		return err
	})
}
