package model

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// story builds a history in which each event takes a millisecond.
type story struct {
	History
	now   time.Duration
	topic *Topic
	next  int64 // offset
}

var acme = Client{App: "acme1", Tenant: "acme", Via: Native}

func newStory(topic Topic, s Settings) *story {
	topic.Name, topic.Tenant, topic.Settings = "acme.t", "acme", []Settings{s}
	return &story{History: History{Brokers: 1, MaxRecord: 1 << 20, AccessControl: true, Topics: []*Topic{&topic}}, topic: &topic, now: time.Second}
}

func (s *story) tick() Span {
	s.now += 2 * time.Millisecond
	return Span{s.now - time.Millisecond, s.now}
}

func (s *story) send(m Message) *Message {
	m.ID, m.Span, m.Topic, m.Key, m.Outcome = len(s.Messages)+1, s.tick(), "acme.t", "k", Accepted
	m.Place, m.Revision = &Place{Offset: s.next}, s.next+1
	if s.next++; m.App == "" {
		m.Client = acme
	}
	s.Messages = append(s.Messages, &m)
	return &m
}

// consume records a consumer that gets some messages, where nil stands for a key without a value.
func (s *story) consume(role Role, group string, messages ...*Message) *Consumer {
	r := &Consumer{Client: acme, Span: s.tick(), Role: role, Topic: "acme.t", Group: group, Complete: true, Final: true}
	r.Opened = r.To
	for _, m := range messages {
		d := &Delivery{Span: s.tick(), Key: "k", Attempt: 1, Verdict: Done}
		if m != nil {
			d.Message, d.Place, d.Revision = m.ID, new(*m.Place), m.Revision
		}
		r.Deliveries = append(r.Deliveries, d)
	}
	r.To = s.tick().To
	s.Consumers = append(s.Consumers, r)
	return r
}

func (s *story) event(e Event, lasts time.Duration) {
	e.Span = Span{s.now, s.now + lasts}
	e.Sure = e.Span
	s.Events = append(s.Events, &e)
}

func (s *story) rules() (rules []string) {
	s.End = s.tick().To
	for _, v := range Check(&s.History) {
		rules = append(rules, v.Rule)
	}
	return slices.Compact(rules)
}

func choose[T any](bad bool, wrong, right T) T {
	if bad {
		return wrong
	}
	return right
}

// rule is a story that breaks a rule if bad is set, and otherwise differs only in that point.
type rule struct {
	name  string
	topic Topic
	Settings
	tell func(s *story, bad bool)
}

func check(t *testing.T, rules []rule) {
	for _, r := range rules {
		for _, bad := range []bool{false, true} {
			s := newStory(r.topic, r.Settings)
			r.tell(s, bad)
			require.Equal(t, choose(bad, []string{r.name}, nil), s.rules(), "%s, bad: %v", r.name, bad)
		}
	}
}

func TestRulesOfLogs(t *testing.T) {
	check(t, []rule{
		{name: "lost", tell: func(s *story, bad bool) {
			s.send(Message{}).Outcome = choose(bad, Accepted, Unknown)
			s.consume(Scan, "")
		}},
		{name: "lost", Settings: Settings{Retention: time.Minute}, tell: func(s *story, bad bool) {
			s.send(Message{})
			s.now += choose(bad, 59*time.Second, time.Minute)
			s.consume(Scan, "")
		}},
		{name: "lost", Settings: Settings{Queue: true}, tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.consume(Subscriber, "audit", choose(bad, nil, []*Message{m})...).Final = false
			s.consume(Scan, "")
		}},
		{name: "refused-but-visible", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			m.Outcome = choose(bad, Refused, Unknown)
			s.consume(Scan, "", m)
		}},
		{name: "phantom", tell: func(s *story, bad bool) {
			s.consume(Subscriber, "audit", s.send(Message{})).Deliveries[0].Key = choose(bad, "other", "k")
		}},
		{name: "two-places", tell: func(s *story, bad bool) {
			s.consume(Scan, "", s.send(Message{})).Deliveries[0].Place.Offset = choose[int64](bad, 7, 0)
		}},
		{name: "reordered", tell: func(s *story, bad bool) {
			a, b := s.send(Message{}), s.send(Message{})
			a.Place, b.Place, a.To = b.Place, a.Place, choose(bad, a.To, b.To)
			s.consume(Scan, "", b, a)
		}},
		{name: "too-old", Settings: Settings{Retention: time.Minute}, tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.now += choose(bad, 3*time.Minute, 2*time.Minute)
			s.consume(Scan, "", m)
		}},
		{name: "too-old", Settings: Settings{Retention: time.Minute}, tell: func(s *story, bad bool) {
			s.topic.ByTimestamp = !bad
			s.event(Event{Kind: AppClockWrong, Value: int64(time.Hour)}, time.Millisecond)
			m := s.send(Message{})
			s.now += 3 * time.Minute
			s.consume(Scan, "", m)
		}},
		{name: "too-old", Settings: Settings{Retention: time.Minute}, tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.now += 3 * time.Minute
			s.event(Event{Kind: LeaderLeft, Target: "acme.t"}, 0)
			s.now += choose(bad, 2*time.Minute, time.Minute)
			s.consume(Scan, "", m)
		}},
		{name: "too-old", topic: Topic{ByTimestamp: true}, Settings: Settings{Retention: time.Minute}, tell: func(s *story, bad bool) {
			s.topic.AppendTime = !bad
			s.event(Event{Kind: ClockWrong, Value: int64(time.Hour)}, time.Millisecond)
			m := s.send(Message{})
			s.now += 3 * time.Minute
			s.consume(Scan, "", m)
		}},
		{name: "pending-transaction", tell: func(s *story, bad bool) {
			a, b := s.send(Message{Transaction: 1}), s.send(Message{Transaction: choose(bad, 1, 2)})
			a.Outcome, b.Outcome = Unknown, Unknown
			s.consume(Scan, "", a)
		}},
		{name: "redelivered", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			first := s.consume(Subscriber, "audit", m)
			first.Deliveries[0].Committed = choose(bad, first.To, 0)
			s.consume(Subscriber, "audit", m)
		}},
		{name: "pending-delivery", tell: func(s *story, bad bool) {
			s.send(Message{})
			s.event(Event{Kind: choose(bad, Replayed, Skipped), Target: "acme.t", Group: "audit"}, 0)
			s.consume(Subscriber, "audit")
		}},
	})
}

func TestRulesOfProgressAndRemoval(t *testing.T) {
	check(t, []rule{
		{name: "stalled", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			idle := s.consume(Subscriber, "audit")
			s.now += 5 * time.Second
			idle.To, idle.Final, idle.Slow = s.now, false, !bad
			s.consume(Subscriber, "audit", m)
		}},
		{name: "stalled", tell: func(s *story, bad bool) { // A retry blocks its key only in an ordered queue.
			s.topic.Ordered = !bad
			a, b := s.send(Message{}), s.send(Message{})
			failed := s.consume(Worker, Work, a).Deliveries[0]
			failed.Verdict, failed.RetryAt = Failed, s.now+10*time.Second
			s.now += 5 * time.Second
			s.consume(Worker, Work).To, s.now = failed.RetryAt, failed.RetryAt
			s.consume(Worker, Work, a, b)
		}},
		{name: "stalled", tell: func(s *story, bad bool) { // A lease that was not settled begins again under a new leader.
			s.topic.Ordered = true
			a, b := s.send(Message{}), s.send(Message{})
			held := s.consume(Leaser, Work, a).Deliveries[0]
			held.Verdict, held.Unsettled = "", time.Minute
			s.now += 50 * time.Second
			s.event(Event{Kind: LeaderLeft, Target: choose(bad, "acme.other", "acme.t")}, 0)
			s.now += 50 * time.Second
			idle := s.consume(Worker, Work)
			s.now += 10 * time.Second
			idle.To, idle.Final = s.now, false
			s.consume(Worker, Work, a, b)
		}},
		{name: "stalled", tell: func(s *story, bad bool) { // Such a lease blocks nothing once its job has run again.
			s.topic.Ordered = true
			a, b := s.send(Message{}), s.send(Message{})
			held := s.consume(Leaser, Work, a).Deliveries[0]
			held.Verdict, held.Unsettled = Failed, time.Minute
			if bad {
				s.consume(Worker, Work, a)
			}
			s.now += 10 * time.Second
			idle := s.consume(Worker, Work)
			s.now += 10 * time.Second
			idle.To, idle.Final = s.now, false
			s.consume(Worker, Work, choose(bad, []*Message{b}, []*Message{a, b})...)
		}},
		{name: "skipped-but-delivered", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.tick()
			s.event(Event{Kind: choose(bad, Skipped, Replayed), Target: "acme.t", Group: "audit"}, 0)
			s.consume(Subscriber, "audit", m)
		}},
		{name: "lost", Settings: Settings{Limit: 1000}, tell: func(s *story, bad bool) {
			a, b := s.send(Message{Size: 2000}), s.send(Message{Size: choose(bad, 10, 2000)})
			s.consume(Scan, "", choose(bad, a, b))
		}},
		{name: "deleted-but-visible", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.tick()
			s.event(Event{Kind: Purged, Target: "acme.t"}, 0)
			s.consume(Scan, "", choose(bad, []*Message{m}, nil)...)
		}},
		{name: "unauthorised", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.event(Event{Kind: Revoked, Target: "acme"}, time.Minute)
			s.now += choose(bad, 2*time.Second, 0)
			s.consume(Scan, "", m)
		}},
	})
}

func TestRulesOfDevices(t *testing.T) {
	device := Client{App: "acme1", Tenant: "acme", Via: MQTT}
	subscribe := func(s *story) {
		s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
		s.Subscriptions = []*DeviceSubscription{{Client: device, Span: Span{s.tick().From, Never}, Topic: "acme.t"}}
	}
	check(t, []rule{
		{name: "pending-delivery", tell: func(s *story, bad bool) {
			subscribe(s)
			s.send(Message{}).Outcome = choose(bad, Accepted, Unknown)
			s.consume(Device, "")
		}},
		{name: "device-reordered", tell: func(s *story, bad bool) {
			subscribe(s)
			a, b := s.send(Message{Due: choose(bad, 0, s.now+time.Minute)}), s.send(Message{})
			s.now += time.Hour
			s.consume(Device, "", b, a)
		}},
		{name: "device-reordered", tell: func(s *story, bad bool) {
			subscribe(s)
			a, b := s.send(Message{}), s.send(Message{})
			s.consume(Device, "", choose(bad, []*Message{b, a}, []*Message{a, b, a})...)
		}},
		{name: "device-reordered", tell: func(s *story, bad bool) {
			subscribe(s)
			a, b := s.send(Message{Sequence: 1}), s.send(Message{Sequence: 1})
			a.To, b.Place.Partition = choose(bad, a.To, b.To), 1
			s.consume(Device, "", b, a)
		}},
		{name: "duplicated", tell: func(s *story, bad bool) {
			subscribe(s)
			m := s.send(Message{})
			for _, d := range s.consume(Device, "", m, m).Deliveries {
				d.QoS = choose(bad, 2, 1)
			}
		}},
		{name: "unwanted", tell: func(s *story, bad bool) {
			s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
			m := s.send(Message{})
			s.Events[len(s.Events)-1].Value = int64(choose(bad, m.From-1, m.To))
			s.consume(Device, "", m)
		}},
		{name: "will-after-maintenance", tell: func(s *story, bad bool) {
			will := s.send(Message{Client: device, Will: true, Owed: true, Broker: "broker1"})
			will.Dismissed = will.From
			s.Events = append(s.Events, &Event{Kind: Down, Target: choose(bad, FullRestart, ""), Span: will.Span})
			s.consume(Scan, "", will)
		}},
		{name: "will-after-maintenance", tell: func(s *story, bad bool) {
			will := s.send(Message{Client: device, Will: true, Owed: true})
			will.Dismissed = choose(bad, will.From, 0)
			s.consume(Scan, "", will)
		}},
		{name: "connection-event-reordered", tell: func(s *story, bad bool) {
			s.ConnectionEvents = []ConnectionEvent{{"a", "connected", "1", "acme.app"}, {"a", "connected", "2", "bolt.app"}, {"a", "disconnected", choose(bad, "2", "1"), "acme.app"}}
		}},
		{name: "pending-connection-event", tell: func(s *story, bad bool) {
			s.ConnectionEvents, s.Logins = []ConnectionEvent{{"a", "connected", "1", ""}}, []string{choose(bad, "b", "a")}
		}},
		{name: "pending-will", tell: func(s *story, bad bool) {
			s.send(Message{Client: device, Will: true, Owed: bad}).Outcome = Unknown
			s.consume(Scan, "")
		}},
	})
}

func TestRulesOfJobs(t *testing.T) {
	receipt := func(outcome string) Receipt { return Receipt{Topic: "acme.t", Group: Work, Outcome: outcome} }
	check(t, []rule{
		{name: "early", tell: func(s *story, bad bool) {
			s.consume(Worker, Work, s.send(Message{Due: choose(bad, time.Hour, time.Second)}))
		}},
		{name: "early", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			d := s.consume(Worker, Work, m).Deliveries[0]
			d.Verdict, d.RetryAt = Failed, choose(bad, time.Hour, d.To)
			s.consume(Worker, Work, m)
		}},
		{name: "early", tell: func(s *story, bad bool) { // A step of the brokers' clocks excuses only the documented bound.
			m := s.send(Message{Due: 100 * time.Second})
			s.event(Event{Kind: ClockWrong, Value: int64(time.Hour)}, time.Second)
			s.now = choose(bad, 90*time.Second, 99*time.Second)
			s.consume(Worker, Work, m)
		}},
		{name: "wrong-job-count", tell: func(s *story, bad bool) {
			s.send(Message{Due: time.Hour})
			r := s.consume(Worker, Work, s.send(Message{}))
			r.Final, r.Deliveries[0].Verdict, r.Deliveries[0].RetryAt = false, Failed, time.Hour
			s.now += time.Minute
			ready := choose(bad, 1, 0)
			s.JobCounts = []JobCount{{Span: s.tick(), Topic: "acme.t", Ready: ready, Scheduled: 2 - ready, Unfinished: 2}}
		}},
		{name: "trace-differs", tell: func(s *story, bad bool) {
			m := s.send(Message{WantsReceipt: true})
			s.consume(Worker, Work, m).Deliveries[0].Verdict = Done
			s.Receipts = []Receipt{{Topic: m.Topic, Group: Work, Place: *m.Place, Outcome: "done"}}
			jobs := choose(bad, nil, map[Place]TracedJob{*m.Place: {Outcome: "done"}})
			s.Traces = []Trace{{Span: s.tick(), Topic: m.Topic, Key: m.Key, Final: true, Jobs: jobs}}
		}},
		{name: "trace-ends", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.consume(Worker, Work, m).Deliveries[0].Verdict = Reject
			s.DeadLetters = []Receipt{{Topic: m.Topic, Group: Work, Place: *m.Place, Outcome: "rejected"}}
			jobs := map[Place]TracedJob{*m.Place: {Outcome: "rejected", Continues: !bad}}
			s.Traces = []Trace{{Span: s.tick(), Topic: m.Topic, Key: m.Key, Final: true, Jobs: jobs}}
		}},
		{name: "job-repeated", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.consume(Worker, Work, m).Deliveries[0].Verdict = choose(bad, Done, Failed)
			s.consume(Worker, Work, m)
		}},
		{name: "pending-job", topic: Topic{Policy: Policy{MaxAttempts: 2, Drops: true}}, tell: func(s *story, bad bool) {
			d := s.consume(Worker, Work, s.send(Message{})).Deliveries[0]
			d.Verdict, d.Attempt = Failed, choose(bad, 1, 2)
		}},
		{name: "pending-job", tell: func(s *story, bad bool) { // The job becomes due while all brokers are down.
			s.consume(Worker, Work, s.send(Message{}))
			s.send(Message{Due: 10 * time.Second})
			s.now += time.Minute
			s.event(Event{Kind: ClockWrong, Value: int64(choose(bad, time.Second, time.Hour))}, time.Minute)
			s.event(Event{Kind: ColdStart}, time.Millisecond)
			s.now += time.Minute
		}},
		{name: "pending-dead-letter", tell: func(s *story, bad bool) { // The policy names no topic.
			s.consume(Worker, Work, s.send(Message{})).Deliveries[0].Verdict = Reject
			s.DeadLetters = choose(bad, nil, []Receipt{receipt("rejected")})
		}},
		{name: "pending-dead-letter", Settings: Settings{Retention: time.Millisecond}, tell: func(s *story, bad bool) {
			s.consume(Worker, Work, s.send(Message{WantsReceipt: true})).Deliveries[0].Verdict = Failed
			s.Receipts = []Receipt{receipt("expired")}
			s.DeadLetters = choose(bad, nil, s.Receipts)
		}},
		{name: "cancelled-but-delivered", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.event(Event{Kind: Cancelled, Target: "acme.t", Message: m.ID}, 0)
			s.consume(Worker, Work, choose(bad, []*Message{m}, nil)...)
		}},
		{name: "false-receipt", tell: func(s *story, bad bool) {
			s.consume(Worker, Work, s.send(Message{WantsReceipt: true}))
			s.Receipts = []Receipt{receipt(choose(bad, "expired", "done"))}
		}},
		{name: "two-endings", tell: func(s *story, bad bool) {
			s.consume(Worker, Work, s.send(Message{WantsReceipt: true}))
			s.Receipts = slices.Repeat([]Receipt{receipt("done")}, choose(bad, 2, 1))
		}},
		{name: "pending-receipt", tell: func(s *story, bad bool) { s.consume(Worker, Work, s.send(Message{WantsReceipt: bad})) }},
		{name: "resent-to-another-queue", tell: func(s *story, bad bool) {
			s.Results = []Result{{"acme.t", Count, s.send(Message{Resent: bad}).ID, "k", 1, false}}
		}},
		{name: "input-skipped", Settings: Settings{Retention: time.Millisecond}, tell: func(s *story, bad bool) {
			a, b, c := s.send(Message{}), s.send(Message{}), s.send(Message{})
			s.Results = []Result{{"acme.t", Count, choose(bad, a, b).ID, "k", 1, false}, {"acme.t", Count, c.ID, "k", 2, false}}
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			s.event(Event{Kind: choose(bad, Grown, Switched), Target: "acme.t"}, time.Minute)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Verb: "session", Topic: "acme.t", Failure: Aborted}}
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			s.event(Event{Kind: choose(bad, Replayed, Grown), Target: "acme.t", Group: Count}, 0)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Verb: Count, Topic: "acme.t", Failure: Mismatch}}
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			if m := s.send(Message{Place: &Place{}}); bad {
				s.Results = []Result{{"acme.t", Count, m.ID, "k", 1, false}}
			}
			s.tick()
			s.event(Event{Kind: Skipped, Target: "acme.t", Group: Count}, 0)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Verb: Count, Topic: "acme.t", Failure: Mismatch, Error: "partition 0: it has no state"}}
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			before := s.send(Message{})
			s.tick()
			s.event(Event{Kind: Skipped, Target: "acme.t", Group: Count}, 0)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Verb: Count, Topic: "acme.t", Failure: Mismatch, Error: "partition 0: it has no state"}}
			s.Results = []Result{{"acme.t", Count, choose(bad, before, s.send(Message{})).ID, "k", 1, false}}
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			kept := s.tick()
			s.now += time.Minute
			cut, lost := s.tick().From, s.tick()
			s.Restores = []*Restore{{Target: cut, Cut: cut, Began: s.now, Fenced: s.now}}
			s.now += time.Minute
			s.Calls = []*Call{
				{Client: acme, Span: choose(bad, kept, lost), Verb: Count, Topic: "acme.t"},
				{Client: acme, Span: s.tick(), Verb: Count, Topic: "acme.t", Failure: Mismatch, Error: "the topic does not exist"},
			}
		}},
		{name: "kept-wrongly", tell: func(s *story, bad bool) {
			m := s.send(Message{Malformed: true, Place: &Place{}})
			s.Kept = []Kept{{Result{"acme.t", Sift, m.ID, m.Key, 0, true}, Place{Offset: m.Place.Offset + choose[int64](bad, 1, 0)}, "undecodable"}}
		}},
		{name: "wrong-state", tell: func(s *story, bad bool) {
			s.Results = []Result{{Topic: "acme.t", Group: Misfits, Key: "b"}, {Topic: "acme.t", Group: Misfits, Key: choose(bad, "a.b", "b")}}
		}},
		{name: "wrong-state", tell: func(s *story, bad bool) {
			s.Results = []Result{{Topic: "acme.t", Group: Misfits, Key: choose(bad, Lossy, "b")}}
		}},
		{name: "wrong-state", tell: func(s *story, bad bool) {
			a, b := s.send(Message{}), s.send(Message{})
			s.Results = []Result{{"acme.t", Count, a.ID, "k", 1, false}, {"acme.t", Count, b.ID, "k", choose(bad, 1, 2), false}}
		}},
	})
}

func TestRulesOfKeys(t *testing.T) {
	bucket := Topic{Compacted: true}
	check(t, []rule{
		{name: "not-linearizable", topic: bucket, tell: func(s *story, bad bool) {
			a, b := s.send(Message{}), s.send(Message{})
			s.consume(Getter, "", choose(bad, a, b))
		}},
		{name: "not-linearizable", topic: bucket, tell: func(s *story, bad bool) {
			s.send(Message{Expiry: Span{choose(bad, time.Hour, time.Second), time.Hour}})
			s.consume(Getter, "", nil)
		}},
		{name: "not-linearizable", topic: bucket, tell: func(s *story, bad bool) { // The read is too early to count.
			s.event(Event{Kind: Recreated, Target: "acme.t"}, time.Millisecond)
			m := s.send(Message{})
			s.consume(Getter, "", m)
			s.now += time.Minute
			s.send(Message{Conditional: true, Expected: choose(bad, m.Revision+7, m.Revision)})
		}},
		{name: "not-linearizable", topic: bucket, tell: func(s *story, bad bool) { // Only a cold start has to trust a wrong clock.
			s.event(Event{Kind: ClockWrong, Value: int64(time.Hour)}, time.Minute)
			s.send(Message{Expiry: Span{time.Minute, time.Minute}})
			if !bad {
				s.event(Event{Kind: ColdStart}, time.Millisecond)
			}
			s.consume(Getter, "", nil)
		}},
		{name: "expired-but-delivered", tell: func(s *story, bad bool) {
			m := s.send(Message{Expires: time.Second})
			s.now += time.Minute
			s.event(Event{Kind: ClockWrong, Value: int64(choose(bad, time.Second, time.Hour))}, time.Minute)
			s.event(Event{Kind: ColdStart}, time.Millisecond)
			s.now += time.Minute
			s.consume(Worker, Work, m)
		}},
		{name: "early", tell: func(s *story, bad bool) {
			s.event(Event{Kind: ClockWrong, Value: int64(time.Hour)}, time.Minute)
			if !bad {
				s.event(Event{Kind: ColdStart}, time.Millisecond)
			}
			s.now += 5 * time.Minute
			s.event(Event{Kind: ClockWrong, Value: int64(time.Hour)}, time.Minute)
			s.consume(Worker, Work, s.send(Message{Due: time.Hour}))
		}},
		{name: "expired-key-read", topic: bucket, tell: func(s *story, bad bool) {
			s.event(Event{Kind: ClockWrong, Value: int64(time.Hour)}, time.Minute)
			m := s.send(Message{Expiry: Span{2 * time.Second, 2 * time.Second}})
			s.now += choose(bad, 2500*time.Millisecond, 1500*time.Millisecond)
			s.consume(Getter, "", m)
		}},
		{name: "expired-key-read", topic: bucket, tell: func(s *story, bad bool) {
			s.consume(Getter, "", s.send(Message{Expiry: Span{time.Second, choose(bad, time.Second, time.Hour)}}))
		}},
		{name: "wrong-listing", topic: bucket, tell: func(s *story, bad bool) {
			s.send(Message{Delete: !bad})
			s.consume(Lister, "")
		}},
		{name: "key-missing", topic: bucket, tell: func(s *story, bad bool) {
			s.send(Message{})
			r := s.consume(Scan, "")
			s.send(Message{})
			r.Via, r.Final, r.To, r.Complete = Kafka, false, s.tick().To, bad
		}},
		{name: "two-places", topic: bucket, tell: func(s *story, bad bool) {
			s.send(Message{})
			s.send(Message{}).Place.Partition = choose(bad, 1, 0)
		}},
		{name: "not-a-snapshot", topic: bucket, tell: func(s *story, bad bool) {
			a, b := s.send(Message{}), s.send(Message{})
			r := s.consume(Lister, "", a, b)
			b.Key, r.Deliveries[1].Key = "l", "l"
			b.Span = choose(bad, Span{r.Deliveries[0].To, r.Deliveries[1].From}, b.Span)
		}},
		{name: "watch-stale", topic: bucket, tell: func(s *story, bad bool) {
			s.send(Message{})
			s.consume(Watcher, "").To += choose(bad, 2*time.Second, 0)
		}},
		{name: "watch-stale", topic: bucket, tell: func(s *story, bad bool) {
			s.send(Message{})
			r := s.consume(Watcher, "")
			s.event(Event{Kind: Down}, time.Minute)
			r.To, r.CaughtUp, r.Stale = r.To+2*watchDelay, true, !bad
		}},
		{name: "not-expired", topic: bucket, tell: func(s *story, bad bool) {
			m := s.send(Message{})
			r := s.consume(Watcher, "", m)
			m.Expiry = Span{r.To, r.To}
			r.To, r.CaughtUp = r.To+choose(bad, 2*sweepDelay, propagation), true
		}},
		{name: "listing-splits-transaction", topic: bucket, tell: func(s *story, bad bool) {
			a, b := s.send(Message{Transaction: 1}), s.send(Message{Transaction: 1})
			r := s.consume(Lister, "", a, b)
			b.Key, r.Deliveries[1].Key = "l", "l"
			a.To, b.To, r.Deliveries = r.To, r.To, r.Deliveries[:choose(bad, 1, 2)]
		}},
		{name: "expired-key-read", topic: bucket, tell: func(s *story, bad bool) {
			old := s.send(Message{Expiry: Span{s.now + time.Second, s.now + time.Second}})
			m := s.send(Message{Conditional: true, Expected: old.Revision, Replaces: old.ID})
			s.now += time.Second
			s.consume(Getter, "", choose(bad, m, nil))
		}},
		{name: "lock-overtaken", topic: bucket, tell: func(s *story, bad bool) {
			s.LockWaits = []LockWait{
				{acme, Span{time.Second, 5 * time.Second}, "acme.t"},
				{acme, Span{3 * time.Second, choose(bad, 4*time.Second, 6*time.Second)}, "acme.t"},
			}
		}},
		{name: "lock-overtaken", topic: bucket, tell: func(s *story, bad bool) {
			s.Brokers, s.now = 3, 2*time.Second
			s.event(Event{Kind: LeaderLeft, Target: choose(bad, "acme.other", "acme.t")}, 0)
			s.LockWaits = []LockWait{{acme, Span{time.Second, 5 * time.Second}, "acme.t"}, {acme, Span{3 * time.Second, 4 * time.Second}, "acme.t"}}
		}},
		{name: "not-linearizable", topic: bucket, tell: func(s *story, bad bool) { // Many expiries leave the search short.
			s.SearchLimit = time.Minute
			var last *Message
			for range 60 {
				last = s.send(Message{Expiry: Span{s.now, time.Hour}})
			}
			s.consume(Getter, "", choose(bad, s.Messages[0], last))
		}},
		{name: "two-holders", topic: bucket, tell: func(s *story, bad bool) {
			s.Holds = []*Hold{{Span{1, choose[time.Duration](bad, 4, 2)}, "acme.t", 1}, {Span{3, 5}, "acme.t", 2}}
		}},
	})
}

func TestRulesOfTenantsAndHealth(t *testing.T) {
	check(t, []rule{
		{name: "unauthorised", tell: func(s *story, bad bool) {
			s.event(Event{Kind: Granted, Target: "acme.t", Group: choose(bad, "consume", "publish")}, time.Second)
			s.send(Message{Client: Client{App: "bolt1", Tenant: "bolt"}})
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			s.event(Event{Kind: ByteQuota, Target: choose(bad, "bolt", "acme"), Value: 1}, time.Second)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Topic: "acme.t", Failure: Timeout}}
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			s.event(Event{Kind: Down}, 0)
			s.now += choose(bad, Recovery, 0)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Topic: "acme.t", Failure: Timeout}}
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			s.event(Event{Kind: Down}, time.Second)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Verb: choose(bad, "publish", "resend"), Failure: Other}}
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			s.event(Event{Kind: ByteQuota, Target: "acme", Value: 1}, time.Second)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Verb: choose(bad, "count-jobs", "publish"), Topic: "acme.t", Failure: Timeout}}
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			s.event(Event{Kind: Switched, Target: "acme.t"}, time.Second)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Verb: choose(bad, "transact", "lock"), Topic: "acme.t", Failure: Aborted}}
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			s.event(Event{Kind: choose(bad, Purged, Switched), Target: "acme.t"}, time.Second)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Verb: "purge", Topic: "acme.t", Failure: Full}}
		}},
		{name: "full-without-data", tell: func(s *story, bad bool) { // MQTT has one code for all quotas and for a full queue.
			s.topic.Settings[0].Queue, s.topic.Settings[0].Limit = true, 1_000_000
			s.send(Message{Size: 800_000})
			s.event(Event{Kind: ConnectionQuota, Target: "acme", Value: 1}, time.Second)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Topic: "acme.t", Failure: Full, AtLogin: !bad}}
		}},
		{name: "quota-exceeded", tell: func(s *story, bad bool) {
			s.event(Event{Kind: RecordQuota, Target: "acme", Value: 1}, 3*time.Second)
			s.now += 2 * time.Second
			for i := range choose(bad, 7, 6) {
				s.send(Message{Sequence: 1 + i})
			}
		}},
		{name: "falsely-healthy", tell: func(s *story, bad bool) {
			s.event(Event{Kind: Down}, time.Minute)
			s.now += 5 * time.Second
			s.Health = []*Health{{Span: s.tick(), Problems: choose(bad, nil, map[string]string{"broker_dead": ""})}}
		}},
		{name: "pending-readiness", tell: func(s *story, bad bool) {
			s.Health = []*Health{{Span: s.tick(), Final: true, Unsynced: choose(bad, []string{"broker 1 is behind"}, nil)}}
		}},
		{name: "pending-health", tell: func(s *story, bad bool) {
			s.Health = []*Health{{Span: s.tick(), Final: true, Problems: map[string]string{choose(bad, "broker_dead", "fragile_topics"): ""}}}
		}},
	})
}

func TestDeviceOrderWithAnOutdatedKafkaProducer(t *testing.T) {
	for name, vary := range map[string]func(before, after *Message){
		"the SDK":            func(before, after *Message) { before.Via, after.Via = Native, Native },
		"a later producer":   func(_, after *Message) { after.Sequence = 2 },
		"the same partition": func(_, after *Message) { after.Place.Partition = 1 },
	} {
		t.Run(name, func(t *testing.T) {
			check(t, []rule{{name: "device-reordered", tell: func(s *story, bad bool) {
				s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
				before := s.send(Message{Sequence: 1})
				s.event(Event{Kind: Grown, Target: "acme.t", Value: 1}, time.Second)
				s.now += time.Minute
				moved, after := s.send(Message{}), s.send(Message{Sequence: 1})
				moved.Place.Partition, before.Via, after.Via = 1, Kafka, Kafka
				if bad {
					vary(before, after)
				}
				s.consume(Device, "", before, after, moved)
			}}})
		})
	}
}

func TestARestoredSessionRepeatsWhatItGotAsRetained(t *testing.T) {
	check(t, []rule{{name: "device-reordered", tell: func(s *story, bad bool) {
		s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
		restored, lost := s.send(Message{Retain: true}), s.send(Message{})
		before := s.consume(Device, "", choose(bad, []*Message{lost}, []*Message{restored, lost})...)
		before.Deliveries[0].Retained = !bad
		s.restore(lost.From, restored)
		s.consume(Device, "", restored)
	}}})
}

func TestARestoredSubscriptionOwesWhatItsDeviceHadGivenUp(t *testing.T) {
	check(t, []rule{{name: "device-reordered", tell: func(s *story, bad bool) {
		s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
		subscribed, restored := s.tick(), s.send(Message{})
		ended, lost := s.tick(), s.send(Message{})
		device := s.consume(Device, "", lost).Client
		s.Subscriptions = []*DeviceSubscription{{Client: device, Span: Span{subscribed.From, choose(bad, Never, ended.To)}, Topic: "acme.t"}}
		s.restore(ended.From, restored)
		s.consume(Device, "", restored)
	}}})
}

func TestAProducerMayPlaceAKeyAmongLostPartitions(t *testing.T) {
	countTwice := func(s *story, after time.Duration, partition int) {
		a := s.send(Message{})
		s.now += time.Minute
		cut := s.tick().From
		s.event(Event{Kind: Grown, Target: "acme.t", Value: 2}, 0)
		s.restore(cut, a)
		s.now += after
		b := s.send(Message{})
		b.Place.Partition = partition
		s.Results = []Result{{"acme.t", Count, a.ID, a.Key, 1, false}, {"acme.t", Count, b.ID, b.Key, 1, false}}
	}
	check(t, []rule{
		{name: "wrong-state", tell: func(s *story, bad bool) { countTwice(s, choose(bad, time.Minute, 0), 1) }},
		{name: "wrong-state", tell: func(s *story, bad bool) { countTwice(s, 0, choose(bad, 0, 1)) }},
	})
}

func TestAPartitionThatIsAddedDuringAJoinMayLackALeader(t *testing.T) {
	check(t, []rule{{name: "call-failed", tell: func(s *story, bad bool) {
		s.now += time.Minute
		during := s.tick()
		s.event(Event{Kind: Grown, Target: "acme.t", Value: 1}, 0)
		if !bad {
			s.event(Event{Kind: Rebalanced}, time.Second)
		}
		during.To = s.tick().To
		s.Calls = []*Call{{Client: acme, Span: during, Verb: "kafka-read", Topic: "acme.t", Failure: NoLeader}}
	}}})
}

func TestDeviceOrderAfterAnUnansweredPublish(t *testing.T) {
	check(t, []rule{{name: "device-reordered", tell: func(s *story, bad bool) {
		s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
		s.event(Event{Kind: Grown, Target: "acme.t"}, 0)
		a, b := s.send(Message{Sequence: 1}), s.send(Message{Sequence: 1})
		b.Place.Partition = choose(bad, 0, 1)
		s.consume(Scan, "", a, b)
		for _, d := range s.consume(Device, "", b, a).Deliveries {
			d.Place = nil
		}
		a.Outcome, a.Place, a.To = Unknown, nil, b.To
	}}})
}

func TestDeviceOrderAfterALostGrowth(t *testing.T) {
	check(t, []rule{{name: "device-reordered", tell: func(s *story, bad bool) {
		s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
		cut := s.now
		if !bad {
			s.event(Event{Kind: Grown, Target: "acme.t", Value: 2}, time.Millisecond)
		}
		s.restore(cut)
		a := s.send(Message{})
		a.Place.Partition = 1
		s.now += time.Hour
		b := s.send(Message{})
		s.consume(Device, "", b, a)
	}}})
}

func TestLargerBatchesMayExceedASizeLimitByMore(t *testing.T) {
	check(t, []rule{{name: "too-large", Settings: Settings{Limit: 128 << 10}, tell: func(s *story, bad bool) {
		s.MaxRecord = choose(bad, 32<<10, 512<<10)
		s.now += time.Minute
		s.event(Event{Kind: Measured, Target: "acme.t", Value: 1 << 20}, 0)
	}}})
}

func TestAQuotaHoldsUpOnlyRemovalsThatNeedADeadLetter(t *testing.T) {
	check(t, []rule{{name: "too-large", Settings: Settings{Limit: 128 << 10}, tell: func(s *story, bad bool) {
		s.MaxRecord, s.Topics[0].Policy.DeadLetters = 32<<10, !bad
		s.now += time.Minute
		s.event(Event{Kind: ByteQuota, Target: "acme"}, time.Second)
		s.event(Event{Kind: Measured, Target: "acme.t", Value: 1 << 20}, 0)
	}}})
}

func TestOnlyARecoveryToBeforeALossBringsAMessageBack(t *testing.T) {
	m := &Message{Span: Span{8 * time.Second, 8 * time.Second}}
	first := &Restore{Target: 6 * time.Second, Cut: 6 * time.Second, Began: 14 * time.Second, Fenced: 14 * time.Second}
	for cut, want := range map[time.Duration]bool{7 * time.Second: false, 9 * time.Second: true, 15 * time.Second: false} {
		h := History{Restores: []*Restore{first, {Target: cut, Cut: cut, Began: 17 * time.Second, Fenced: 18 * time.Second}}}
		require.Equal(t, want, h.mayComeBack(m, 18*time.Second), "%v", cut)
		require.False(t, h.mayComeBack(m, 16*time.Second))
		for sent, lost := range map[time.Duration]bool{8500 * time.Millisecond: false, 16 * time.Second: true, 19 * time.Second: false} {
			require.Equal(t, want && lost, h.mayComeBack(m, 20*time.Second, &Message{Span: Span{sent, sent}}), "%v, %v", cut, sent)
		}
	}
}

func TestOnlyTheGapOfARecoveryTakesRoom(t *testing.T) {
	h := &History{Restores: []*Restore{{Target: time.Minute, Cut: time.Minute, Began: time.Minute, Fenced: time.Minute}}}
	topic := &topicChecker{History: h, messages: []*Message{{}, {Place: &Place{Offset: 1000 << 32}}}}
	require.Equal(t, 80_000, topic.gapBytes(2*time.Minute))
	require.Zero(t, topic.gapBytes(time.Second))
}
