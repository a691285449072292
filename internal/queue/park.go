package queue

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Wake makes the messages of parked keys ready on all partitions that are led here, and answers once that is committed.
func (m *Manager) Wake(ctx context.Context, r *wire.WakeKeys) (*wire.WakeKeysOK, error) {
	queues, leads, err := m.serving(r.Topic, r.Subscription)
	if err != nil {
		return nil, err
	}
	var group errgroup.Group
	var n atomic.Uint32
	for _, q := range queues {
		group.Go(func() error {
			parked, err := q.wakeKeys(ctx, r.Keys)
			n.Add(parked)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return &wire.WakeKeysOK{Woken: n.Load(), Partitions: leads, Shared: len(queues) > 0}, nil
}

// serving returns the partitions of a topic that are led here, and the queues of a subscription on them, also of leaderships that have just begun.
func (m *Manager) serving(topic protocol.TopicID, name string) (queues []*queue, leads []protocol.Partition, err error) {
	for n := range protocol.Partition(m.cfg.Partitions(topic)) {
		tp := protocol.TopicPartition{Topic: topic, Partition: n}
		p, ok := m.cfg.Partition(tp)
		if !ok {
			continue
		}
		_, lost, ok := p.Leading()
		if !ok {
			continue
		}
		leads = append(leads, n)
		if c, _ := p.Cursor(name); !c.Shared {
			continue
		}
		m.serve(tp, name, p, lost, nil)
		q := m.queue(tp, name)
		if q == nil {
			return nil, nil, protocol.Errorf(protocol.CodeUnavailable, "partition %s is not served any more", tp)
		}
		queues = append(queues, q)
	}
	return queues, leads, nil
}

func (q *queue) wakeKeys(ctx context.Context, keys []string) (woken uint32, err error) {
	committed := make(chan bool, 1)
	queued := q.do(func() {
		for _, k := range keys {
			if q.awake(k) {
				woken++
			}
		}
		q.hurry = true
		q.after = append(q.after, func(ok bool) { committed <- ok })
	})
	failed := protocol.Errorf(protocol.CodeUnavailable, "partition %s has another leader now: wake the keys again", q.tp)
	if !queued {
		return 0, failed
	}
	select {
	case ok := <-committed:
		if !ok {
			return 0, failed
		}
		return woken, nil
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}
