package peers

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/pause"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/bench/verify"
	"github.com/trunkline/trunkline/internal/background"
)

const (
	reader = "reader"
	// inFlight is how many messages of a producer may wait for an answer: so many that the rates of a run go on through
	// pauses of several seconds, and a partition that stands still holds up no other.
	inFlight  = 16 << 10
	readPoll  = 50 * time.Millisecond
	readQuiet = time.Second // without any delivery when nothing is missing: what is stored twice has come by then
)

// load publishes at a fixed rate in an open loop through a driver, and reads everything back at the end: what a subscription
// had got before a power cut would say nothing about what the system still holds.
//
// A lane is one producer on one partition: it numbers its own messages. Goroutines: one a producer, and the driver's. Messages under way:
// producers x inFlight.
type load struct {
	system     driver.System
	partitions int
	ledger     *verify.Ledger
	pauses     *pause.Meter
	acked      verify.Counts
	offered    atomic.Int64 // messages that were due when publishing ended
	arrived    atomic.Int64 // deliveries
	producers  []driver.Producer
	stop       context.CancelFunc
	lanes      sync.WaitGroup
	failed     atomic.Value // the text of the first answer that was an error
}

// startLoad opens the producers and begins. ctx bounds the opening only.
func startLoad(ctx context.Context, system driver.System, o *Options) (*load, error) {
	l := &load{
		system: system, partitions: o.Partitions, pauses: pause.New(o.Partitions), acked: make(verify.Counts, o.Partitions),
		ledger: verify.NewLedger(o.Producers*o.Partitions, 1),
	}
	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	l.stop = stop
	for id := range o.Producers {
		p, err := system.Producer(ctx, driver.ProducerOptions{Topic: fault.Topic, ID: id, MaxInFlight: inFlight, Retry: true})
		if err != nil {
			return nil, errors.Join(err, l.close(ctx))
		}
		l.producers = append(l.producers, p)
	}
	for id, p := range l.producers {
		l.lanes.Go(func() { l.publish(life, p, id, float64(o.Rate)/float64(o.Producers)) })
	}
	return l, nil
}

// publish sends what is due, the partitions in turns, until ctx ends.
func (l *load) publish(ctx context.Context, p driver.Producer, id int, rate float64) {
	due := background.OpenLoop(ctx, rate, func(n int) {
		part := (n + id) % l.partitions
		// A message that was begun is never given up: what becomes of it must be known in the end.
		l.send(context.WithoutCancel(ctx), p, verify.ID{Producer: uint32(id*l.partitions + part), Seq: uint64(n / l.partitions)}, int32(part))
	})
	l.offered.Add(int64(due))
}

func (l *load) send(ctx context.Context, p driver.Producer, id verify.ID, part int32) {
	l.ledger.Sent(id.Producer, id.Seq)
	l.pauses.Sent(part, time.Now())
	p.Send(ctx, &driver.Message{Partition: part, Payload: payload.Encode(id), Producer: id.Producer, Seq: id.Seq, Done: l.answered})
}

// answered takes the answer to a message. Only an acknowledgement ends a pause.
func (l *load) answered(m *driver.Message, a driver.Ack) {
	if a.Err != nil {
		l.ledger.Answered(m.Producer, m.Seq, a.Outcome(), -1, -1)
		l.failed.CompareAndSwap(nil, a.Err.Error())
		return
	}
	l.pauses.Answered(m.Partition, time.Now())
	l.ledger.Answered(m.Producer, m.Seq, verify.Acked, a.Partition, a.Offset)
	l.acked[m.Partition].Add(1)
}

// close stops publishing and waits until every message is answered, at most until ctx ends. The second call does nothing.
func (l *load) close(ctx context.Context) error {
	l.stop()
	lanes := make(chan struct{})
	go func() { defer close(lanes); l.lanes.Wait() }()
	select {
	case <-lanes:
	case <-ctx.Done(): // a window is full, and only Close makes room
	}
	err := fault.Each(l.producers, func(p driver.Producer) error { return p.Close(ctx) })
	<-lanes
	l.producers = nil
	return err
}

// readBack reads everything from the first message on: until nothing that was acknowledged is missing, or nothing has come for
// as long as patience.
func (l *load) readBack(ctx context.Context, patience time.Duration) error {
	failed := make(chan error, 1) // the driver tells at most one
	open, cancel := context.WithTimeout(ctx, openLimit)
	defer cancel()
	c, err := l.system.Consumer(open, driver.ConsumerOptions{
		Topic: fault.Topic, Subscription: reader, Deliver: l.take,
		Failed: func(err error) {
			select {
			case failed <- err:
			default:
			}
		},
	})
	if err != nil {
		return fmt.Errorf("read back: %w", err)
	}
	for seen, since := l.arrived.Load(), time.Now(); ; {
		if n := l.arrived.Load(); n != seen {
			seen, since = n, time.Now()
		}
		quiet := time.Since(since)
		if quiet > patience || quiet > readQuiet && l.ledger.Missing(0) == 0 {
			break
		}
		if err = testbed.Sleep(ctx, readPoll); err != nil {
			break
		}
		select {
		case ferr := <-failed:
			return errors.Join(fmt.Errorf("read back: %w", ferr), l.end(ctx, c))
		default:
		}
	}
	return errors.Join(err, l.end(ctx, c))
}

func (l *load) end(ctx context.Context, c driver.Consumer) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeLimit)
	defer cancel()
	return c.Close(ctx)
}

// take checks one message that was read.
func (l *load) take(d *driver.Delivery) {
	l.arrived.Add(1)
	id, ok := payload.Decode(d.Payload)
	if !ok {
		l.ledger.Foreign(fmt.Sprintf("partition %d offset %d: damaged", d.Partition, d.Offset))
		return
	}
	l.ledger.Delivered(0, verify.Arrival{
		Producer: id.Producer, Seq: id.Seq, Partition: d.Partition, Offset: d.Offset, Redelivered: d.Redelivered,
	})
}
