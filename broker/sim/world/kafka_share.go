package world

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/internal/wait"
)

// sharePause is how long a share consumer waits at one broker, and how often it renews its locks.
const sharePause = 200 * time.Millisecond

// shareConsumer sends its own requests, because franz-go prefetches and releases records that the history would not show.
type shareConsumer struct {
	*call
	kc       *kgo.Client
	consumer *model.Consumer
	member   string
	id       [16]byte
	epochs   map[int32]int32 // of the session with each broker
	wasLate  bool            // it has let the locks of one fetch expire
}

// kafkaWork takes jobs of the shared subscription as a member of a share group.
func (c *call) kafkaWork() error {
	return c.withKafka(func(kc *kgo.Client) error {
		s := &shareConsumer{call: c, kc: kc, member: fmt.Sprint("member", c.unique()), epochs: map[int32]int32{}}
		if _, err := s.leaders(); err != nil {
			return err
		}
		if err := c.createWork(); err != nil {
			return err
		}
		if err := s.join(); err != nil {
			return err
		}
		s.consumer = c.newConsumer(model.Worker, model.Work)
		defer c.stop(s.consumer, false)
		defer s.leave()
		setup := model.Span{From: c.record.From, To: c.now()}
		for end := c.now() + c.Duration("for"); c.now() < end && wait.For(c.ctx, sharePause/10); {
			leaders, err := s.leaders()
			for broker, partitions := range leaders {
				// If the subscription and the group's settings are lost, a fetch would create it with Kafka's defaults.
				if locked(c.world, func() bool { return c.history.InDoubt(setup) }) {
					return err
				}
				err = cmp.Or(err, s.poll(broker, partitions))
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// createWork has a native worker create the subscription, because a group's settings cannot express the topic's policy.
func (c *call) createWork() error {
	before := locked(c.world, func() int { return len(c.history.Consumers) })
	c.perform(c.ctx, step("work", "app="+cmp.Or(c.Text("app"), c.topic.Tenant+"1"), "topic="+c.topic.Name, "for=1ms"), false)
	created := func(r *model.Consumer) bool { return r.Topic == c.topic.Name && r.Group == model.Work && r.Opened > 0 }
	if !locked(c.world, func() bool { return slices.ContainsFunc(c.history.Consumers[before:], created) }) {
		return errNothingToDo
	}
	// A worker also starts while no partition has a leader that it can reach, and has then created nothing.
	ctx, cancel := c.request()
	defer cancel()
	if _, err := c.operator.Admin().SubscriptionPolicy(ctx, c.topic.Name, model.Work); err != nil && !c.calmSince(c.record.From) {
		return errNothingToDo
	}
	return nil
}

func (s *shareConsumer) leaders() (map[int32][]kmsg.ShareFetchRequestTopicPartition, error) {
	ctx, cancel := s.request()
	defer cancel()
	resp, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &s.topic.Name}}}).RequestWith(ctx, s.kc)
	if err != nil {
		return nil, err
	}
	t, all := resp.Topics[0], map[int32][]kmsg.ShareFetchRequestTopicPartition{}
	s.id = cmp.Or(s.id, t.TopicID)
	for _, p := range t.Partitions {
		if p.Leader >= 0 {
			all[p.Leader] = append(all[p.Leader], kmsg.ShareFetchRequestTopicPartition{Partition: p.Partition})
		}
	}
	return all, kerr.ErrorForCode(t.ErrorCode)
}

func (s *shareConsumer) join() error {
	ctx, cancel := s.request()
	defer cancel()
	if err := configureShareGroup(ctx, s.kc, model.Work); err != nil {
		return err
	}
	req := kmsg.ShareGroupHeartbeatRequest{GroupID: model.Work, MemberID: s.member, SubscribedTopicNames: []string{s.topic.Name}}
	joined, err := req.RequestWith(ctx, s.kc)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(joined.ErrorCode)
}

// leave ignores errors, because sessions and members also end by themselves.
func (s *shareConsumer) leave() {
	ctx, cancel := context.WithTimeout(s.ctx, time.Second)
	defer cancel()
	for broker := range s.epochs {
		_, _ = s.kc.Broker(int(broker)).Request(ctx, &kmsg.ShareAcknowledgeRequest{GroupID: new(model.Work), MemberID: &s.member, ShareSessionEpoch: -1})
	}
	_, _ = s.kc.Request(ctx, &kmsg.ShareGroupHeartbeatRequest{GroupID: model.Work, MemberID: s.member, MemberEpoch: -1})
}

// exchange returns no partitions if a fault has ended the session. The next request then opens another.
func (s *shareConsumer) exchange(broker int32, req kmsg.ShareFetchRequest, partitions []kmsg.ShareFetchRequestTopicPartition) (
	[]kmsg.ShareFetchResponseTopicPartition, error) {
	ctx, cancel := s.request()
	defer cancel()
	req.GroupID, req.MemberID, req.ShareSessionEpoch = new(model.Work), &s.member, s.epochs[broker]
	req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: s.id, Partitions: partitions}}
	resp, err := req.RequestWith(ctx, s.kc.Broker(int(broker)))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err == nil {
		s.epochs[broker]++
		return resp.Topics[0].Partitions, nil
	}
	if delete(s.epochs, broker); s.undisturbedSince(s.record.From) {
		return nil, err
	}
	return nil, nil
}

func (s *shareConsumer) poll(broker int32, partitions []kmsg.ShareFetchRequestTopicPartition) error {
	req := kmsg.ShareFetchRequest{MaxRecords: int32(max(1, s.Int("records"))), MaxBytes: 1 << 20, MaxWaitMillis: int32(sharePause.Milliseconds())}
	asked := s.now()
	fetched, err := s.exchange(broker, req, partitions)
	var jobs []*model.Delivery
	for _, p := range fetched {
		decoded, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Partition: p.Partition},
			&kmsg.FetchResponseTopicPartition{Partition: p.Partition, RecordBatches: p.Records}, kgo.DefaultDecompressor(), nil)
		err = cmp.Or(err, decoded.Err, unless(kerr.ErrorForCode(p.ErrorCode), kerr.NotLeaderForPartition))
		records := decoded.Records
		for _, a := range p.AcquiredRecords {
			for offset := a.FirstOffset; offset <= a.LastOffset; offset, records = offset+1, records[1:] {
				if len(records) == 0 || records[0].Offset != offset {
					return fmt.Errorf("%w: the acquired offset %d has no record", errWrong, offset)
				}
				d := s.receiveKafka(s.consumer, records[0])
				s.update(func() {
					d.Attempt, d.Place = int(a.DeliveryCount), &model.Place{Partition: int(p.Partition), Offset: offset}
				})
				jobs = append(jobs, d)
			}
		}
	}
	if len(jobs) == 0 {
		return err
	}
	lastRetry := func(d *model.Delivery) bool { return d.Attempt > 1 && d.Attempt == s.topic.MaxAttempts }
	if len(jobs) > 1 && slices.ContainsFunc(jobs, lastRetry) && s.undisturbedSince(s.record.From) {
		err = fmt.Errorf("%w: a last retry shares its fetch with %d other records", errWrong, len(jobs)-1)
	}
	if s.Has("late") && !s.wasLate && s.topic.policy.Lease > 0 {
		return cmp.Or(s.acceptLate(broker, jobs, asked), err)
	}
	return cmp.Or(s.runJobs(broker, jobs), err)
}

// acceptLate accepts the jobs of a fetch only after their locks have expired, as a consumer does that never renews them.
func (s *shareConsumer) acceptLate(broker int32, jobs []*model.Delivery, asked time.Duration) error {
	lease := s.topic.policy.Lease
	s.wasLate = true
	s.update(func() {
		for _, d := range jobs {
			d.To, d.Verdict = max(d.From, asked+lease-rounding), model.Stale
		}
	})
	if !wait.For(s.ctx, lease+2*sharePause) {
		return nil
	}
	return s.acknowledge(broker, jobs)
}

var shareAcks = map[model.Verdict]kgo.AckStatus{
	"": kgo.AckRenew, model.Done: kgo.AckAccept, model.Stale: kgo.AckAccept, model.Failed: kgo.AckRelease, model.Reject: kgo.AckReject,
}

// runJobs is runJob for all jobs of a fetch. A slow one outlasts the shortest lease, so the consumer renews its locks.
func (s *shareConsumer) runJobs(broker int32, jobs []*model.Delivery) (err error) {
	slow := locked(s.world, func() bool {
		return slices.ContainsFunc(jobs, func(d *model.Delivery) bool { return s.payloads[d.Message].job == "slow" })
	})
	for i := 0; slow && i < 10 && err == nil && wait.For(s.ctx, sharePause); i++ {
		err = s.acknowledge(broker, jobs)
	}
	s.update(func() {
		for _, d := range jobs {
			p := s.payloads[d.Message]
			p.attempts++
			s.payloads[d.Message], d.To, d.Verdict = p, s.now(), model.Done
			if p.job == "reject" {
				d.Verdict = model.Reject
			} else if p.job == "fail" && p.attempts == 1 || p.job == "poison" && p.attempts <= 3 {
				d.Verdict = model.Failed
			}
		}
	})
	return cmp.Or(s.acknowledge(broker, jobs), err)
}

// acknowledge sends the verdicts of jobs, or renews them if they have none yet. The model sees a lost lock as a repeated job.
func (s *shareConsumer) acknowledge(broker int32, jobs []*model.Delivery) error {
	var partitions []kmsg.ShareFetchRequestTopicPartition
	for _, d := range jobs {
		partitions = append(partitions, kmsg.ShareFetchRequestTopicPartition{
			Partition: int32(d.Place.Partition),
			AcknowledgementBatches: []kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{{
				FirstOffset: d.Place.Offset, LastOffset: d.Place.Offset, AcknowledgeTypes: []int8{int8(shareAcks[d.Verdict])},
			}},
		})
	}
	answers, err := s.exchange(broker, kmsg.ShareFetchRequest{IsRenewAck: jobs[0].Verdict == ""}, partitions)
	s.update(func() {
		for _, d := range jobs {
			i := slices.IndexFunc(answers, func(p kmsg.ShareFetchResponseTopicPartition) bool {
				return int(p.Partition) == d.Place.Partition
			})
			switch {
			case i < 0:
			case answers[i].AcknowledgeErrorCode == kerr.NotLeaderForPartition.Code:
				d.LeaderMoved = true
			case answers[i].AcknowledgeErrorCode == 0 && d.Verdict != "" && d.Verdict != model.Failed:
				d.Confirmed = s.now()
			}
		}
	})
	return err
}

// kafkaMoveWork describes the shared subscription as a share group, and then moves its first partition or deletes it.
func (c *call) kafkaMoveWork() error {
	if err := c.createWork(); err != nil {
		return err
	}
	return c.withKafka(func(kc *kgo.Client) error {
		ctx, cancel := c.request()
		defer cancel()
		offsets := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: model.Work}}}
		members := &kmsg.ShareGroupDescribeRequest{GroupIDs: []string{model.Work}}
		if err := cmp.Or(errorOf(kc.Request(ctx, offsets)), errorOf(kc.Request(ctx, members))); err != nil {
			return err
		}
		kind := map[string]model.Kind{"": model.Unsubscribed, "earliest": model.Replayed, "latest": model.Skipped}[c.Text("to")]
		e := c.begin(model.Event{Kind: kind, Target: c.topic.Name, Group: model.Work})
		err := c.unlessOrderRefused(model.Work, c.moveShareGroup(ctx, kc, kind))
		err = unless(err, kerr.NonEmptyGroup, kerr.GroupIDNotFound, kerr.UnknownTopicOrPartition)
		if err == nil && c.calmSince(e.From) {
			c.end(e, 0)
		}
		return err
	})
}

func (c *call) moveShareGroup(ctx context.Context, kc *kgo.Client, kind model.Kind) error {
	if kind == model.Unsubscribed {
		req := kmsg.DeleteShareGroupOffsetsRequest{GroupID: model.Work, Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: c.topic.Name}}}
		resp, err := req.RequestWith(ctx, kc)
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			resp.ErrorCode = t.ErrorCode
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	}
	to := make([]kmsg.AlterShareGroupOffsetsRequestTopicPartition, 1)
	if kind == model.Skipped {
		to[0].StartOffset = math.MaxInt64
	}
	req := kmsg.AlterShareGroupOffsetsRequest{GroupID: model.Work, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: c.topic.Name, Partitions: to}}}
	resp, err := req.RequestWith(ctx, kc)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		resp.ErrorCode = t.Partitions[0].ErrorCode
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}
