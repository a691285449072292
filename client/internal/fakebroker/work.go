package fakebroker

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// levelQueued is from where on a cluster has shared subscriptions.
const levelQueued protocol.Level = 5

// worker is one work stream. Guarded by Cluster.mu.
type worker struct {
	open   wire.WorkOpen
	kick   chan struct{}
	want   int
	frames [][]byte
	left   bool
	dealt  map[protocol.Partition]protocol.Epoch // under which leadership the stream had to do with a partition; 0: several
}

// deal notes that a queue has handed the worker messages on this stream, or has heard of some.
func (w *worker) deal(q *queue) {
	if at, known := w.dealt[q.p.tp.Partition]; !known {
		w.dealt[q.p.tp.Partition] = q.p.st.Epoch
	} else if at != q.p.st.Epoch {
		w.dealt[q.p.tp.Partition] = 0
	}
}

func (w *worker) send(k protocol.Kind, m interface{ Append([]byte) []byte }) {
	w.frames = append(w.frames, wire.AppendFrame(nil, k, m))
	w.poke()
}

func (w *worker) poke() {
	select {
	case w.kick <- struct{}{}:
	default:
	}
}

// rouse has the workers of a topic look for messages. Called with mu held.
func (c *Cluster) rouse(topic protocol.TopicID) {
	for _, w := range c.workers {
		if w.open.Topic == topic {
			w.poke()
		}
	}
}

// queues returns the worker's queues that its broker leads.
func (w *worker) queues(c *Cluster) (list []*queue) {
	for _, t := range c.topics {
		for _, p := range t.parts {
			if q := p.queues[w.open.Subscription]; q != nil && t.id == w.open.Topic && p.leader == w.open.Broker {
				list = append(list, q)
			}
		}
	}
	return list
}

// spread gives the subscription its place on partitions that the worker's broker has come to lead since it took the worker in.
func (w *worker) spread(c *Cluster) {
	for _, t := range c.topics {
		for _, p := range t.parts {
			if t.id == w.open.Topic && p.leader == w.open.Broker && p.queues[w.open.Subscription] == nil {
				_, _ = p.share(w.open.Subscription, p.st.Start, w.open.Policy) // refused where consumers have it alone
			}
		}
	}
}

// employ takes a worker in. Called with Cluster.mu held.
func (s *session) employ(open *wire.WorkOpen) (*worker, *wire.WorkOpenOK, error) {
	c := s.n.c
	if c.cfg.Unfinalized && c.level < levelQueued {
		return nil, nil, protocol.Errorf(protocol.CodeUnsupported, "the cluster is at level %d", c.level)
	}
	if !s.reaches(open.Broker) {
		return nil, nil, protocol.Errorf(protocol.CodeUnavailable, "this is broker %d", s.n.id)
	}
	w := &worker{open: *open, want: int(open.Want), kick: make(chan struct{}, 1), dealt: map[protocol.Partition]protocol.Epoch{}}
	ok := &wire.WorkOpenOK{LeaseMillis: 30_000}
	known := false
	for _, t := range c.topics {
		for _, p := range t.parts {
			if t.id != open.Topic {
				continue
			}
			known = true
			if sub := p.subs[open.Subscription]; sub != nil && len(sub.members) > 0 {
				return nil, nil, protocol.Errorf(protocol.CodeInUse, "subscription %s has consumers", open.Subscription)
			}
			if p.leader != open.Broker {
				continue
			}
			policy := open.Policy
			if kept, _ := p.st.Cursor(open.Subscription); open.Again && kept.Policy != "" {
				policy = nil
			}
			q, err := p.share(open.Subscription, p.position(open.From), policy)
			if err != nil {
				return nil, nil, err
			}
			ok.LeaseMillis = q.policy.LeaseMillis
		}
	}
	if !known {
		return nil, nil, protocol.Errorf(protocol.CodeTopicNotFound, "no topic %d", open.Topic)
	}
	c.workers = append(c.workers, w)
	w.poke()
	return w, ok, nil
}

// work serves a work stream.
func (s *session) work(ctx context.Context, st *quic.Stream, r *frame.Reader, body []byte) error {
	var open wire.WorkOpen
	if err := open.Decode(body); err != nil {
		return err
	}
	c := s.n.c
	c.mu.Lock()
	w, ok, err := s.employ(&open)
	c.mu.Unlock()
	if err != nil {
		return err
	}
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.workers = slices.DeleteFunc(c.workers, func(x *worker) bool { return x == w })
	}()
	if _, err := st.Write(wire.AppendFrame(nil, protocol.KindWorkOpenOK, ok)); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan error, 1)
	go func() { done <- s.employed(ctx, st, w) }()
	if err := s.verdicts(r, w); err != nil {
		cancel(err)
	}
	err = <-done
	cancel(nil)
	return err
}

// verdicts takes the worker's frames until it leaves (nil).
func (s *session) verdicts(r *frame.Reader, w *worker) error {
	c := s.n.c
	for {
		kind, body, err := r.Next()
		if err != nil && !errors.Is(err, io.EOF) {
			return errBreak
		}
		var m wire.Settle
		if err == nil && kind != protocol.KindSettle {
			return protocol.Errorf(protocol.CodeUnexpectedFrame, "%s", kind)
		}
		if err == nil {
			if err := m.Decode(body); err != nil {
				return err
			}
		}
		c.mu.Lock()
		if err != nil {
			w.leave(c)
			c.mu.Unlock()
			return nil
		}
		w.settle(c, &m)
		c.mu.Unlock()
	}
}

// settle takes one frame.
func (w *worker) settle(c *Cluster, m *wire.Settle) {
	now := time.Now()
	w.want += int(m.Want)
	w.poke()
	defer w.name(c, m.Named)
	if len(m.Items) == 0 {
		return
	}
	answer := &wire.Settled{Frames: 1}
	frees := false // other messages may be ready now
	for i := range m.Items {
		item := &m.Items[i]
		p := c.partition(protocol.TopicPartition{Topic: w.open.Topic, Partition: item.Partition})
		if p == nil || p.leader != w.open.Broker || p.queues[w.open.Subscription] == nil {
			answer.Stale = append(answer.Stale, wire.StaleJobs{
				Partition: item.Partition, From: item.From, Count: item.Count, Lease: item.Lease, Code: protocol.CodeNotLeader,
			})
			continue
		}
		q := p.queues[w.open.Subscription]
		w.deal(q)
		answer.Stale = append(answer.Stale, q.settle(w, item, now)...)
		frees = frees || item.Verdict != wire.VerdictExtend && (item.Verdict != wire.VerdictAck || q.policy.Ordered)
	}
	w.send(protocol.KindSettled, answer)
	if frees {
		c.rouse(w.open.Topic)
	}
}

// name takes in that the worker has named what it has of some partitions.
func (w *worker) name(c *Cluster, partitions []protocol.Partition) {
	for _, q := range w.queues(c) {
		at, known := w.dealt[q.p.tp.Partition]
		if slices.Contains(partitions, q.p.tp.Partition) && (!known || at == q.p.st.Epoch) {
			q.named(w)
		}
	}
	if len(partitions) > 0 {
		c.rouse(w.open.Topic)
	}
}

// leave gives back what was on its way to a worker that has said all.
func (w *worker) leave(c *Cluster) {
	w.left = true
	for _, q := range w.queues(c) {
		for _, m := range q.open {
			if j, held := q.job(m); held && j.Outcome == 0 && m.by == w {
				q.release(m)
			}
		}
	}
	c.rouse(w.open.Topic)
	w.poke()
}

// employed writes messages and answers until the stream ends.
func (s *session) employed(ctx context.Context, st *quic.Stream, w *worker) error {
	defer st.CancelRead(0)
	var look <-chan time.Time // for the end of a broker to which the stream is relayed
	if w.open.Broker != s.n.id {
		ticker := time.NewTicker(20 * time.Millisecond)
		defer ticker.Stop()
		look = ticker.C
	}
	for {
		s.n.c.mu.Lock()
		if !s.reaches(w.open.Broker) {
			s.n.c.mu.Unlock()
			return protocol.Errorf(protocol.CodeOutcomeUnknown, "broker %d is gone", w.open.Broker)
		}
		if !w.left {
			w.spread(s.n.c)
			for _, q := range w.queues(s.n.c) {
				q.hand(w, time.Now())
			}
		}
		out, left := slices.Concat(w.frames...), w.left
		w.frames = nil
		s.n.c.mu.Unlock()
		if len(out) > 0 {
			if _, err := st.Write(out); err != nil {
				return errBreak
			}
			continue
		}
		if left {
			return nil
		}
		select {
		case <-w.kick:
		case <-look:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// wake makes the messages of parked keys ready. Called with mu held.
func (s *session) wake(r *wire.WakeKeys) *wire.WakeKeysOK {
	ok := &wire.WakeKeysOK{}
	w := &worker{open: wire.WorkOpen{Topic: r.Topic, Subscription: r.Subscription, Broker: s.n.id}}
	for _, t := range s.n.c.topics {
		for _, p := range t.parts {
			if t.id == r.Topic && p.leader == s.n.id {
				ok.Partitions = append(ok.Partitions, p.tp.Partition)
			}
		}
	}
	for _, q := range w.queues(s.n.c) {
		ok.Shared = true
		for _, key := range r.Keys {
			if q.wake(key) {
				ok.Woken++
			}
		}
	}
	s.n.c.rouse(r.Topic)
	return ok
}

// Working returns how many work streams there are to a topic.
func (c *Cluster) Working(topic string) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.workers {
		if w.open.Topic == c.topics[topic].id {
			n++
		}
	}
	return n
}

// Held returns how many messages of a partition workers have.
func (c *Cluster) Held(topic string, p protocol.Partition, sub string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	t, _ := c.topics[topic].parts[p].st.QueueStats(sub)
	return int(t.Held)
}

// Policy returns that of a shared subscription on a partition.
func (c *Cluster) Policy(topic string, p protocol.Partition, sub string) wire.Policy {
	c.mu.Lock()
	defer c.mu.Unlock()
	if q := c.topics[topic].parts[p].queues[sub]; q != nil {
		return q.policy
	}
	return wire.Policy{}
}
