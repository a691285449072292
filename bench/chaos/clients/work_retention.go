package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/client"
)

// recorder is an exclusive subscription that keeps a copy of a topic with queue retention, whose log is gone by the time that it
// is judged. It acknowledges at once, so that the workers decide what the brokers keep.
type recorder struct {
	sub  *client.Subscription
	done chan struct{}

	// These fields may be read once done is closed.
	messages map[spot]*client.Message
	err      error
}

// startRecorder starts a recorder, which runs until it or the fault's client is closed.
func (w *work) startRecorder(ctx context.Context) (*recorder, error) {
	sub, err := w.Client.Subscribe(ctx, w.topic, "recorder", client.StartAt(client.Earliest()), client.OnGap(func(g client.Gap) {
		w.Violation("partition %d: queue retention removed offset %d before a subscription had read it", g.Partition, g.From)
	}))
	if err != nil {
		return nil, err
	}
	r := &recorder{sub: sub, done: make(chan struct{}), messages: map[spot]*client.Message{}}
	go func() {
		defer close(r.done)
		for m, err := range sub.Messages(context.WithoutCancel(ctx)) {
			if r.err = err; err != nil {
				return
			}
			r.messages[spot{int32(m.Partition), int64(m.Offset)}] = m
			if err := sub.Ack(m); !errors.Is(err, client.ErrClosed) && err != nil {
				r.err = err
				return
			}
		}
	}()
	return r, nil
}

// close returns the recorded messages in the order of their partitions and offsets.
func (r *recorder) close(ctx context.Context) ([]*client.Message, error) {
	err := r.sub.Close(ctx)
	if errors.Is(err, client.ErrPartitionLost) { // during a fault, after which the messages came again
		err = nil
	}
	<-r.done
	return slices.SortedFunc(maps.Values(r.messages), byPosition), errors.Join(err, r.err)
}

func byPosition(x, y *client.Message) int {
	return cmp.Or(cmp.Compare(x.Partition, y.Partition), cmp.Compare(x.Offset, y.Offset))
}

// published returns every message of the topic, after all have ended. With queue retention, it first waits until every replica
// has removed them.
func (w *work) published(ctx context.Context) ([]*client.Message, error) {
	switch {
	case !w.queueRetention:
		return everythingOf(ctx, w.Client, w.topic)
	case !w.operation.resends:
		return w.recorded(ctx)
	}
	log, err := everythingOf(ctx, w.Client, w.topic)
	if err != nil {
		return nil, err
	}
	if w.recorder, err = w.startRecorder(ctx); err != nil {
		return nil, err
	}
	_, err = w.recorded(ctx)
	return log, err
}

// recorded waits until every replica has removed all messages, and returns the recorder's copy of them.
func (w *work) recorded(ctx context.Context) ([]*client.Message, error) {
	kept := fault.Poll(ctx, fault.RecoverLimit, wakeEach, func(ctx context.Context) error {
		d, err := w.describe(ctx)
		if err != nil {
			return err
		}
		for _, p := range d.Partitions {
			for _, s := range p.States {
				if s.Err != nil || s.Start < p.Next {
					return errors.Join(s.Err, fmt.Errorf("broker %d keeps the finished offsets %d to %d of partition %d", s.Broker, s.Start, p.Next, p.Partition))
				}
			}
		}
		return nil
	})
	log, err := w.recorder.close(ctx)
	if w.Blame(ctx, kept) == nil {
		w.Count("removed", int64(len(log)))
	}
	return log, err
}
