// Package outage takes the nodes of any message system out and brings them back, on a schedule, while the caller's load
// runs. The engine, the fleet, the trial and the comparison with peers all use it. Only package chaos has a runner of
// its own, because its faults overlap and reach into Trunkline's disks and networks.
//
// Each step goes through these phases:
//
//	wait -> Aim -> Hit -> hold -> Probe -> Restore -> Done
package outage

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// Action does something to some nodes.
type Action func(ctx context.Context, victims []int) error

// Each returns an action that treats all victims concurrently, because one that starts may wait for a majority.
func Each(do func(ctx context.Context, node int) error) Action {
	return func(ctx context.Context, victims []int) error {
		errs := make([]error, len(victims))
		var all sync.WaitGroup
		for i, node := range victims {
			all.Go(func() { errs[i] = do(ctx, node) })
		}
		all.Wait()
		return errors.Join(errs...)
	}
}

// Within returns the action with a timeout.
func (a Action) Within(limit time.Duration) Action {
	return func(ctx context.Context, victims []int) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return a(ctx, victims)
	}
}

// Step describes one outage. Only Aim and Hit are required.
type Step struct {
	// The step begins when all three of these have passed.
	At    time.Time
	Wait  time.Duration // since the previous step was done
	Every time.Duration // since the previous step hit its victims

	Aim     func(context.Context) (victims []int, err error)
	Hit     Action
	Hold    time.Duration
	Probe   Action // runs while the victims are still out
	Restore Action // returns when the victims are healthy
	// AlwaysRestore runs Restore even if the run is cancelled, for example so that no process stays paused.
	AlwaysRestore bool
	// Done may wait until the load has recovered, and record what the outage cost.
	Done func(context.Context, Times) error
}

// Times are those of one outage.
type Times struct {
	Began   time.Time // Hit was called
	Down    time.Time // Hit returned
	Back    time.Time // Restore was called
	Healthy time.Time // Restore returned
}

// RestoreError means that victims did not come back, which is a failure of the system and not of the harness.
type RestoreError struct{ Err error }

func (e *RestoreError) Error() string { return "did not come back: " + e.Err.Error() }
func (e *RestoreError) Unwrap() error { return e.Err }

// Run carries out the steps in order until one fails or ctx ends. It returns the times of those that succeeded.
func Run(ctx context.Context, steps ...Step) (done []Times, err error) {
	var last Times
	for _, s := range steps {
		wait.For(ctx, max(time.Until(s.At), s.Wait, time.Until(last.Began.Add(s.Every))))
		if ctx.Err() != nil {
			return done, ctx.Err()
		}
		if last, err = s.run(ctx); err != nil {
			return done, err
		}
		done = append(done, last)
	}
	return done, nil
}

func (s *Step) run(ctx context.Context) (t Times, err error) {
	victims, err := s.Aim(ctx)
	if err != nil {
		return t, err
	}
	t.Began = time.Now()
	if err := s.Hit(ctx, victims); err != nil {
		return t, err
	}
	t.Down = time.Now()
	wait.For(ctx, s.Hold)
	err = ctx.Err()
	if err == nil && s.Probe != nil {
		err = s.Probe(ctx, victims)
	}
	t.Back = time.Now()
	if s.AlwaysRestore {
		err = errors.Join(err, s.restore(context.WithoutCancel(ctx), victims))
	} else if err == nil {
		err = s.restore(ctx, victims)
	}
	t.Healthy = time.Now()
	if err == nil && s.Done != nil {
		err = s.Done(ctx, t)
	}
	return t, err
}

func (s *Step) restore(ctx context.Context, victims []int) error {
	if s.Restore == nil {
		return nil
	}
	if err := s.Restore(ctx, victims); err != nil {
		return &RestoreError{err}
	}
	return nil
}

// Leaders lists the node that leads each partition, or 0 if that is unknown.
type Leaders []int

// Busiest returns the node that leads the most partitions, and the lowest such node in a tie. It returns 0 if no
// leader is known.
func (l Leaders) Busiest() (busiest int) {
	led := map[int]int{}
	for _, node := range l {
		if node == 0 {
			continue
		}
		led[node]++
		if led[node] > led[busiest] || led[node] == led[busiest] && node < busiest {
			busiest = node
		}
	}
	return busiest
}

// LedBy returns the partitions that a node leads.
func (l Leaders) LedBy(node int) (partitions []int32) {
	for p, leader := range l {
		if leader == node {
			partitions = append(partitions, int32(p))
		}
	}
	return partitions
}
