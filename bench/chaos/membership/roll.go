package membership

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/protocol"
)

// rolling drains all brokers, one after the other, and restarts them in order, as an operator does it for an upgrade, or leaves them running.
//
//	each: drained -> leads nothing [-> SIGTERM -> ended -> start, ready -> caught up] -> active
//
// Counts, each behind its name: drains, restarts, drain_ms and exit_ms (the longest), and those of operation.
type rolling struct {
	operation
	rounds   int
	restarts bool
}

var rollKind = fault.Kind{Name: "roll", New: func(s *fault.Stage) fault.Fault { return newRolling(s, "roll", 1, true) }}

func newRolling(s *fault.Stage, name string, rounds int, restarts bool) *rolling {
	r := &rolling{rounds: rounds, restarts: restarts}
	r.operation = newOperation(s, name, r.roll)
	return r
}

func (r *rolling) roll(ctx context.Context) error {
	for range r.rounds {
		for _, b := range r.Cluster.Brokers() {
			if err := r.step(ctx, b.ID); err != nil {
				return fmt.Errorf("%s of broker %d: %w", r.Name, b.ID, err)
			}
		}
	}
	return nil
}

// step drains a broker, restarts it if that is asked for, and makes it active again.
func (r *rolling) step(ctx context.Context, id int) error {
	r.stage.Steps = append(r.stage.Steps, time.Now())
	if err := r.drain(ctx, id); err != nil {
		return err
	}
	if r.restarts {
		if err := r.restart(ctx, id); err != nil {
			return err
		}
	}
	return r.Restate(ctx, id, protocol.BrokerActive)
}

// drain waits until a broker leads nothing that another one could lead.
func (r *rolling) drain(ctx context.Context, id int) error {
	begun := time.Now()
	if err := r.Restate(ctx, id, protocol.BrokerDrained); err != nil {
		return err
	}
	topics, err := r.Admin().ListTopics(ctx)
	if err != nil {
		return err
	}
	alone := int(fault.LedBy(topics, id)) // nobody else can lead those
	err = r.within(ctx, drainLimit, func(ctx context.Context) error {
		b, err := r.status(ctx, id)
		switch {
		case err != nil:
			return err
		case b == nil || b.Err != nil:
			return fmt.Errorf("broker %d does not answer", id)
		case b.Leading > alone:
			return fmt.Errorf("broker %d is %s and leads %d partitions, %d of them without another replica", id, b.State, b.Leading, alone)
		}
		return nil
	})
	if err != nil {
		return err
	}
	r.Count("drains", 1)
	r.Most("drain_ms", time.Since(begun).Milliseconds())
	return nil
}

func (r *rolling) restart(ctx context.Context, id int) error {
	if err := r.stopInOrder(ctx, id); err != nil {
		return err
	}
	if err := r.Cluster.Start(ctx, id); err != nil {
		return err
	}
	r.Count("restarts", 1)
	return r.caughtUp(ctx)
}

// stopInOrder asks a broker to end, and judges how.
func (r *rolling) stopInOrder(ctx context.Context, id int) error {
	b, err := r.Cluster.Broker(id)
	if err != nil {
		return err
	}
	begun := time.Now()
	if err := r.Cluster.Stop(ctx, id); err != nil {
		return err
	}
	took := time.Since(begun)
	r.Most("exit_ms", took.Milliseconds())
	if took > exitLimit {
		r.Violation("broker %d, which led nothing, took %v to end, at most %v are allowed", id, took, exitLimit)
	}
	return r.within(ctx, fault.DieWithin, func(context.Context) error {
		state, err := r.Cluster.Exit(id, b.PID)
		if err == nil && !state.Success() {
			err = fmt.Errorf("broker %d was asked to end and did so with %v", id, state)
		}
		return err
	})
}
