package model

import (
	"testing"
	"time"
)

// restore records a restored state that has some messages, and whose old site is dead.
func (s *story) restore(cut time.Duration, messages ...*Message) *Restore {
	r := &Restore{Target: s.tick().To, Cut: cut, Fenced: s.tick().To, Began: s.tick().To}
	r.Scans = []*Consumer{s.consume(Scan, "", messages...)}
	s.Consumers, s.Restores = s.Consumers[:len(s.Consumers)-1], append(s.Restores, r)
	return r
}

func (s *story) drill(cut time.Duration, messages ...*Message) *Restore {
	r := s.restore(cut, messages...)
	r.Drill = true
	return r
}

func TestRulesOfRestoredStates(t *testing.T) {
	check(t, []rule{
		{name: "not-restored", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.restore(choose(bad, m.To+1, m.From))
		}},
		{name: "not-restored", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			m.Outcome = Unknown
			s.drill(choose(bad, s.consume(Scan, "", m).To, m.To+1))
		}},
		{name: "not-restored", topic: Topic{Compacted: true}, tell: func(s *story, bad bool) {
			a, b := s.send(Message{}), s.send(Message{})
			s.drill(b.To+1, choose(bad, a, b))
		}},
		{name: "loss-not-stated", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			r := s.restore(m.From)
			r.InPlace, r.Stated = true, []Loss{{m.Topic, Place{Offset: choose[int64](bad, 1, 0)}}}
		}},
		{name: "archive-lags", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.event(Event{Kind: choose(bad, Rebalanced, StoreFault)}, 0)
			s.now += maxLoss
			s.restore(m.From)
		}},
		{name: "restored-too-much", tell: func(s *story, bad bool) {
			s.now += time.Minute
			m := s.send(Message{})
			s.drill(choose(bad, time.Second, m.To), m)
		}},
		{name: "restored-too-much", tell: func(s *story, bad bool) { s.drill(time.Minute).Named = bad }},
		{name: "restored-elsewhere", tell: func(s *story, bad bool) {
			s.drill(s.now, s.send(Message{})).Scans[0].Deliveries[0].Place.Offset = choose[int64](bad, 1, 0)
		}},
		{name: "transaction-torn", tell: func(s *story, bad bool) {
			a, _ := s.send(Message{Transaction: 1}), s.send(Message{Transaction: choose(bad, 1, 2)})
			s.restore(a.From, a)
		}},
		{name: "effect-without-cause", tell: func(s *story, bad bool) {
			a, b := s.send(Message{}), s.send(Message{})
			s.restore(a.From, choose(bad, b, a))
		}},
		{name: "effect-without-cause", tell: func(s *story, bad bool) {
			a, b := s.send(Message{}), s.send(Message{})
			s.drill(a.From, a).Results = []Result{{Message: choose(bad, b, a).ID}}
		}},
		{name: "drill-disturbs", tell: func(s *story, bad bool) { s.drill(0).Touched = choose(bad, []string{"written a cut"}, nil) }},
		{name: "offset-reused", tell: func(s *story, bad bool) {
			s.drill(s.send(Message{}).From).Probes = []*Message{{Topic: "acme.t", Place: &Place{Offset: choose[int64](bad, 0, 1)}}}
		}},
	})
}

func TestOrderWhileTwoSitesServe(t *testing.T) {
	readBoth := func(s *story, oneConsumer bool) {
		r := s.restore(s.now)
		atOld, atNew := s.send(Message{}), s.send(Message{})
		if oneConsumer {
			s.consume(Subscriber, "audit", atNew, atOld)
		} else {
			s.consume(Subscriber, "audit", atNew)
			s.consume(Subscriber, "audit", atOld)
		}
		r.Fenced = s.tick().To
	}
	check(t, []rule{
		{name: "reordered", tell: readBoth},
		{name: "reordered", tell: func(s *story, bad bool) {
			readBoth(s, false)
			s.Lease = choose(bad, time.Second, 0)
		}},
		{name: "reordered", tell: func(s *story, bad bool) { // A reader follows the old site to its end, and then the new one.
			r := s.restore(s.now)
			atNew, atOld := s.send(Message{}), s.send(Message{})
			atNew.Place.Offset = 100
			s.consume(Scan, "", atOld, atNew).Final = false
			r.Fenced = s.tick().To
			s.consume(Scan, "", atNew)
			s.Lease = choose(bad, time.Second, 0)
		}},
	})
}

// readAfterCommit lets a subscriber commit a message while the old site is cut off, and another get it afterwards.
func readAfterCommit(s *story) *Restore {
	m := s.send(Message{})
	r := s.restore(m.To+1, m)
	first := s.consume(Subscriber, "audit", m)
	first.Deliveries[0].Committed = first.To
	r.Unreachable = Span{r.Target, s.tick().To}
	s.tick()
	s.consume(Subscriber, "audit", m)
	return r
}

func TestRulesAfterAForcedPromotion(t *testing.T) {
	bucket := Topic{Compacted: true}
	check(t, []rule{
		{name: "offset-reused", tell: func(s *story, bad bool) {
			s.restore(s.send(Message{}).From)
			s.next = choose[int64](bad, 0, 1000)
			s.consume(Scan, "", s.send(Message{}))
		}},
		{name: "revision-reused", topic: bucket, tell: func(s *story, bad bool) {
			s.restore(s.send(Message{}).From)
			s.send(Message{}).Revision = choose[int64](bad, 1, 2)
		}},
		{name: "token-reused", topic: bucket, tell: func(s *story, bad bool) {
			r := s.restore(s.now)
			both := s.tick()
			s.Holds, r.Fenced = []*Hold{{both, "acme.t", 1}, {both, "acme.t", choose[uint64](bad, 1, 2)}}, s.tick().To
		}},
		{name: "two-holders", topic: bucket, tell: func(s *story, bad bool) {
			r := s.restore(s.now)
			both := s.tick()
			s.Holds, r.Fenced, s.Lease = []*Hold{{both, "acme.t", 1}, {both, "acme.t", 2}}, s.tick().To, choose(bad, time.Second, 0)
		}},
		{name: "lost", tell: func(s *story, bad bool) { // What has survived the promotion must stay.
			m := s.send(Message{})
			s.restore(m.From, choose(bad, []*Message{m}, nil)...)
			s.consume(Scan, "")
		}},
		{name: "pending-delivery", tell: func(s *story, bad bool) {
			lost := s.send(Message{})
			s.consume(Subscriber, "audit", lost)
			s.restore(lost.From)
			s.consume(Subscriber, "audit", choose(bad, nil, []*Message{s.send(Message{})})...)
		}},
		{name: "redelivered", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			first := s.consume(Subscriber, "audit", m)
			first.Deliveries[0].Committed = first.To
			s.restore(choose(bad, first.To+1, first.From), m)
			s.consume(Subscriber, "audit", m)
		}},
		{name: "redelivered", tell: func(s *story, bad bool) { // The old site does not know the commits of the new one.
			s.Lease = choose(bad, time.Second, 0)
			readAfterCommit(s).Fenced = s.tick().To
		}},
		{name: "redelivered", tell: func(s *story, bad bool) {
			r := readAfterCommit(s)
			r.Fenced = choose(bad, r.Unreachable.To, s.tick().To)
		}},
		{name: "redelivered", tell: func(s *story, bad bool) { // The old site cannot deliver what only the new one has.
			r := readAfterCommit(s)
			if r.Fenced = s.tick().To; bad {
				s.Messages[0].Span, r.Scans[0].Deliveries = Span{r.Began + 1, r.Began + 2}, nil
			}
		}},
		{name: "publisher-reordered", tell: func(s *story, bad bool) { // A will may follow only a message that is lost.
			device := Client{App: "acme1", Tenant: "acme", Via: MQTT}
			s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
			will := s.send(Message{Client: device, Connection: 1, Will: true})
			will.Outcome = Unknown
			later := s.send(Message{Client: device, Connection: 2})
			s.consume(Device, "", later)
			s.restore(will.From, choose(bad, []*Message{later}, nil)...)
			s.consume(Device, "", will)
		}},
		{name: "device-reordered", tell: func(s *story, bad bool) { // Messages on two sites have no order.
			s.Lease = choose(bad, time.Second, 0)
			s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
			r := s.restore(s.now)
			kept, lost := s.send(Message{}), s.send(Message{})
			r.Unreachable = Span{r.Began, lost.From}
			s.consume(Device, "", lost)
			r.Fenced = s.tick().To
			s.tick()
			s.consume(Device, "", kept)
		}},
		{name: "device-reordered", tell: func(s *story, bad bool) { // An unanswered message that survives keeps its order.
			s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
			r := s.restore(s.now)
			kept, unanswered := s.send(Message{}), s.send(Message{})
			unanswered.Outcome = Unknown
			s.consume(Device, "", unanswered)
			r.Fenced = s.tick().To
			s.tick()
			s.consume(Device, "", choose(bad, []*Message{kept, unanswered}, []*Message{kept})...)
		}},
		{name: "call-failed", tell: func(s *story, bad bool) { // The first partition cannot be lost.
			s.now += time.Minute // The creation of the topic is beyond doubt.
			s.event(Event{Kind: Grown, Target: "acme.t", Value: 1}, 0)
			s.restore(0)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Verb: "cancel", Topic: "acme.t", Partition: choose[int64](bad, 0, 1), Failure: NoPartition}}
		}},
		{name: "call-failed", tell: func(s *story, bad bool) { // A later processor never knew the lost partition.
			s.now += time.Minute // The creation of the topic is beyond doubt.
			s.event(Event{Kind: Grown, Target: "acme.t", Value: 1}, 0)
			s.restore(0)
			s.now += choose(bad, time.Minute, 0)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Verb: Count, Topic: "acme.t", Failure: NoPartition}}
		}},
		{name: "device-reordered", tell: func(s *story, bad bool) { // A rewind brings back what retention had removed.
			s.topic.Settings[0].Retention = choose(bad, 0, time.Millisecond)
			s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
			restored, lost := s.send(Message{}), s.send(Message{})
			s.consume(Device, "", lost)
			s.restore(lost.From, restored)
			s.consume(Device, "", restored)
		}},
		{name: "pending-receipt", Settings: Settings{Retention: time.Millisecond}, tell: func(s *story, bad bool) {
			m := s.send(Message{WantsReceipt: true})
			worker := s.consume(Worker, Work, m)
			s.restore(choose(bad, worker.Opened+1, worker.From), m) // A subscription that is lost owes no receipt.
		}},
		{name: "not-linearizable", topic: bucket, tell: func(s *story, bad bool) {
			a, b := s.send(Message{}), s.send(Message{})
			s.consume(Getter, "", b)
			s.restore(b.From, a)
			s.consume(Getter, "", choose(bad, nil, a))
		}},
		{name: "expired-key-confirmed", topic: bucket, Settings: Settings{Retention: time.Minute}, tell: func(s *story, bad bool) {
			m := s.send(Message{Transaction: 1})
			s.event(Event{Kind: Down}, 5*time.Second)
			s.restore(m.From, m)
			s.consume(Scan, "", m)
			s.consume(Getter, "", m).Committing = m.To + time.Minute + choose(bad, time.Minute, 4*time.Second)
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			s.now += time.Minute // The creation of the topic is beyond doubt.
			s.event(Event{Kind: Grown, Target: "acme.t"}, 0)
			s.now += choose(bad, time.Minute, 0)
			s.restore(0)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Verb: "cancel", Topic: "acme.t", Failure: NoPartition}}
		}},
		{name: "watch-reordered", topic: bucket, tell: func(s *story, bad bool) {
			a, b := s.send(Message{}), s.send(Message{})
			r := s.consume(Watcher, "", b, a, a)
			r.Deliveries[1].Reset = !bad
			s.restore(b.From, a)
		}},
		{name: "watch-stale", topic: bucket, tell: func(s *story, bad bool) {
			m := s.send(Message{})
			r := s.consume(Watcher, "", m)
			s.restore(m.From)
			r.To, r.CaughtUp, r.Deliveries = s.now+watchDelay, true, append(r.Deliveries, choose(bad, nil, []*Delivery{{Reset: true}})...)
		}},
	})
}

func TestRulesOfPromotions(t *testing.T) {
	promote := func(s *story, forced bool) *Promotion {
		s.Promotions = []*Promotion{{Span: s.tick(), Forced: forced, Won: []string{"b"}, Active: []string{"b"}}}
		return s.Promotions[0]
	}
	check(t, []rule{
		{name: "not-one-winner", tell: func(s *story, bad bool) { promote(s, true).Won = choose(bad, []string{"b", "c"}, []string{"b"}) }},
		{name: "not-one-winner", tell: func(s *story, bad bool) { promote(s, true).Active = choose(bad, []string{"b", "b"}, []string{"b"}) }},
		{name: "two-active-sites", tell: func(s *story, bad bool) { promote(s, !bad).OldServed = 2 * time.Second }},
		{name: "two-active-sites", tell: func(s *story, bad bool) {
			promote(s, true).OldServed, s.Lease = 2*time.Second, choose(bad, time.Second, 0)
		}},
		{name: "not-fenced", tell: func(s *story, bad bool) {
			p := promote(s, true)
			p.OldServed, p.OldCutOff = time.Minute, choose(bad, 0, time.Minute)
		}},
		{name: "promotion-slow", tell: func(s *story, bad bool) { promote(s, !bad).To += maxSwitchover }},
		{name: "lost", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			promote(s, false)
			s.consume(Scan, "", choose(bad, nil, []*Message{m})...)
		}},
		{name: "call-failed", tell: func(s *story, bad bool) {
			s.event(Event{Kind: choose(bad, StoreFault, Fault)}, time.Second)
			s.Calls = []*Call{{Client: acme, Span: s.tick(), Topic: "acme.t", Failure: Timeout}}
		}},
	})
}
