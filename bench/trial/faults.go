package trial

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/outage"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
)

// Times around a fault.
const (
	Settle       = 1500 * time.Millisecond // healthy time before each fault
	watch        = time.Second             // pauses that begin within this time of a fault belong to it
	recoverLimit = 60 * time.Second        // bound on a victim's return
	caughtUp     = 2000                    // records a replica may lag before the next fault
	askEvery     = 200 * time.Millisecond
	describeIn   = 10 * time.Second
)

// Kill is one fault that was injected.
type Kill struct {
	Broker     int
	Partitions []int32       // that the victim led
	Pause      time.Duration // longest pause of publishing on them

	at        time.Time
	back      time.Time // when the victim was started again, or went on
	recovered time.Time // when it had caught up
}

func (k *Kill) end() time.Time { return k.at.Add(watch) }

// Strike lets the traffic settle, takes the busiest leader out and brings it back, and waits until it has caught up.
func (t *Trial) Strike(ctx context.Context) (Kill, error) {
	var k Kill
	step := outage.Step{
		Wait: Settle, Hit: outage.Each(t.cluster.Kill), Hold: t.opts.Hold,
		Restore: outage.Each(t.cluster.Start).Within(recoverLimit),
	}
	if t.opts.Hang {
		step.AlwaysRestore = true
		step.Hit = func(context.Context, []int) error { return t.cluster.Pause(k.Broker) }
		step.Restore = func(context.Context, []int) error { return t.cluster.Resume(k.Broker) }
	}
	step.Aim = func(ctx context.Context) (_ []int, err error) {
		k.Broker, k.Partitions, err = t.busiest(ctx)
		return []int{k.Broker}, err
	}
	step.Done = func(ctx context.Context, times outage.Times) error {
		if err := t.awaitRecovery(ctx); err != nil {
			return fmt.Errorf("after the fault of broker %d: %w", k.Broker, err)
		}
		if err := t.Failure(); err != nil {
			return fmt.Errorf("subscriber: %w", err)
		}
		k.at, k.back, k.recovered = times.Began, times.Back, time.Now()
		k.Pause = t.load.Pauses.Longest(k.Partitions, k.at, k.end())
		return nil
	}
	_, err := outage.Run(ctx, step)
	return k, err
}

// busiest returns the broker that leads the most partitions, and those partitions.
func (t *Trial) busiest(ctx context.Context) (int, []int32, error) {
	d, err := t.describe(ctx)
	if err != nil {
		return 0, nil, err
	}
	leaders := make(outage.Leaders, len(d.Partitions))
	for _, p := range d.Partitions {
		leaders[p.Partition] = int(p.Leader)
	}
	broker := leaders.Busiest()
	if broker == 0 {
		return 0, nil, errors.New("no partition has a leader")
	}
	return broker, leaders.LedBy(broker), nil
}

// awaitRecovery waits until every partition has a leader and every replica has nearly what its leader has.
func (t *Trial) awaitRecovery(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recoverLimit)
	defer cancel()
	return wait.Until(ctx, askEvery, func() error { return t.lag(ctx) })
}

// lag returns nil when all replicas are close behind their leaders, otherwise what is missing.
func (t *Trial) lag(ctx context.Context) error {
	d, err := t.describe(ctx)
	if err == nil {
		err = payload.AllAnswer(d)
	}
	if err != nil {
		return err
	}
	for _, p := range d.Partitions {
		for _, s := range p.States {
			if s.Next+caughtUp < p.Next {
				return fmt.Errorf("partition %d: broker %d has %d of %d records", p.Partition, s.Broker, s.Next, p.Next)
			}
		}
	}
	return nil
}

func (t *Trial) describe(ctx context.Context) (*client.TopicDescription, error) {
	ctx, cancel := context.WithTimeout(ctx, describeIn)
	defer cancel()
	return t.client.Admin().DescribeTopic(ctx, t.opts.Topic)
}
