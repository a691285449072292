package trunkline

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/background"
)

// batchesInFlight is how many batches of a partition the SDK keeps on the way by default.
const batchesInFlight = 16

// pipelined is how many messages a producer has in flight unless it is told otherwise. More gains little: with four producers of
// 256 B, 1 000 reached half of the rate of 10 000, which reached more than four fifths of that of the SDK's own bound of 8 MiB a partition,
// at a twentieth of its latency.
const pipelined = 10_000

// producer publishes with a client of its own.
type producer struct {
	client   *client.Client
	producer *client.Producer
	priority client.Priority
	free     chan *slot // its capacity bounds the messages without an answer
	slots    int        // that were made; of the goroutine that sends
}

// slot is the place of one message without an answer.
type slot struct {
	m    *driver.Message
	done func(client.Receipt, error) // passes the SDK's answer on
}

// Producer opens a producer with a client of its own.
func (s *system) Producer(ctx context.Context, opts driver.ProducerOptions) (driver.Producer, error) {
	c, err := s.connect(ctx, fmt.Sprintf("trunkbench producer %d of %s", opts.ID, opts.Topic))
	if err != nil {
		return nil, err
	}
	inFlight := cmp.Or(opts.MaxInFlight, pipelined)
	p := &producer{client: c, free: make(chan *slot, inFlight)}
	if opts.HasPriority {
		p.priority = client.AtPriority(opts.Priority)
	}
	var settings []client.ProducerOption
	if opts.FailFast {
		settings = append(settings, client.WithOverloadPolicy(client.OverloadFail))
	}
	if inFlight <= batchesInFlight {
		settings = append(settings, client.WithLinger(0))
	}
	if s.profile == uncompressed {
		settings = append(settings, client.WithCompression(client.NoCompression))
	}
	if p.producer, err = c.Producer(ctx, opts.Topic, settings...); err != nil {
		return nil, errors.Join(fmt.Errorf("producer %d of %s: %w", opts.ID, opts.Topic, err), c.Close(ctx))
	}
	return p, nil
}

// Send publishes a message.
func (p *producer) Send(ctx context.Context, m *driver.Message) {
	s := p.slot(ctx)
	if s == nil {
		m.Refuse(context.Cause(ctx))
		return
	}
	s.m = m
	rec := client.Record{Key: m.Key, Value: m.Payload, Priority: p.priority}
	if m.Partition != driver.AnyPartition {
		rec.Partition = client.OnPartition(int(m.Partition))
	}
	if err := p.producer.Send(ctx, rec, s.done); err != nil {
		s.done(client.Receipt{}, err)
	}
}

// slot waits for room in the window; nil if ctx ended first.
func (p *producer) slot(ctx context.Context) *slot {
	select {
	case s := <-p.free: // much cheaper than the choice below
		return s
	default:
	}
	if p.slots < cap(p.free) {
		p.slots++
		return p.newSlot()
	}
	select {
	case s := <-p.free:
		return s
	case <-ctx.Done():
		return nil
	}
}

func (p *producer) newSlot() *slot {
	s := new(slot)
	s.done = func(r client.Receipt, err error) {
		m := s.m
		p.free <- s
		m.Done(m, ack(r, err))
	}
	return s
}

// errOverloaded answers every message that the SDK refused because of overload. Wrapping each error would cost the
// generator more than the refusal does.
var errOverloaded = driver.NotAppended(client.ErrOverloaded)

// ack is the SDK's answer in the words of a driver.
func ack(r client.Receipt, err error) driver.Ack {
	if err == nil {
		return driver.Ack{Partition: int32(r.Partition), Offset: int64(r.Offset)}
	}
	if perr, ok := errors.AsType[*client.PublishError](err); ok && perr.Outcome == client.NotAppended {
		if errors.Is(perr.Err, client.ErrOverloaded) {
			return driver.Failed(errOverloaded)
		}
		err = driver.NotAppended(err)
	}
	return driver.Failed(err)
}

// Close flushes and closes the client.
func (p *producer) Close(ctx context.Context) error {
	return errors.Join(p.producer.Close(ctx), p.client.Close(ctx))
}

// consumer is one consumer or worker of a subscription, with a client of its own.
type consumer struct {
	client *client.Client
	sub    *client.Subscription // nil for a worker
	worker *client.Worker       // nil for a consumer
	stop   func()               // ends the deliveries
}

// Consumer joins a subscription with a client of its own.
func (s *system) Consumer(ctx context.Context, opts driver.ConsumerOptions) (driver.Consumer, error) {
	if opts.Key != nil {
		return s.subscriber(ctx, opts)
	}
	k := new(consumer)
	kind, loop := "consumer", k.consume
	if opts.Worker {
		kind, loop = "worker", k.work
	}
	name := fmt.Sprintf("%s %d of %s", kind, opts.ID, opts.Subscription)
	var err error
	if k.client, err = s.connect(ctx, "trunkbench "+name); err != nil {
		return nil, err
	}
	start := client.StartAt(client.Earliest())
	if opts.Worker {
		k.worker, err = k.client.Worker(ctx, opts.Topic, opts.Subscription, start, client.WithPrefetch(driver.Prefetch))
	} else {
		k.sub, err = k.client.Subscribe(ctx, opts.Topic, opts.Subscription, start, client.OnGap(func(client.Gap) {})) // the benchmark counts lost records itself
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("trunkbench %s: %w", name, err), k.client.Close(ctx))
	}
	k.stop = background.Go(context.WithoutCancel(ctx), func(ctx context.Context) {
		if err := loop(ctx, opts.Deliver); err != nil && ctx.Err() == nil && opts.Failed != nil {
			opts.Failed(fmt.Errorf("%s: %w", name, err))
		}
	})
	return k, nil
}

// consume hands out and acknowledges messages until the consumer is closed.
func (k *consumer) consume(ctx context.Context, deliver func(*driver.Delivery)) error {
	var d driver.Delivery
	handle := func(messages []client.Message) error {
		for i := range messages {
			m := &messages[i]
			d = driver.Delivery{Partition: int32(m.Partition), Offset: int64(m.Offset), Payload: m.Value}
			deliver(&d)
		}
		return nil
	}
	for {
		if err := k.sub.HandleBatch(ctx, handle); err != nil {
			return err
		}
	}
}

// work does the same for a worker.
func (k *consumer) work(ctx context.Context, deliver func(*driver.Delivery)) error {
	for job, err := range k.worker.Jobs(ctx) {
		if err == nil {
			deliver(&driver.Delivery{
				Partition: int32(job.Partition), Offset: int64(job.Offset), Payload: job.Value, Redelivered: job.Attempt > 1,
			})
			err = k.worker.Ack(job)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Close ends delivery, gives back what waits for a worker, commits what was acknowledged and closes the client.
func (k *consumer) Close(ctx context.Context) error {
	k.stop()
	if k.worker != nil {
		return errors.Join(k.worker.Close(ctx), k.client.Close(ctx))
	}
	err := k.sub.Close(ctx)
	if errors.Is(err, client.ErrPartitionLost) {
		err = nil // another consumer has, or had, these records again
	}
	return errors.Join(err, k.client.Close(ctx))
}
