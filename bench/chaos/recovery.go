package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/pause"
	"github.com/trunkline/trunkline/client"
)

const (
	describeIn = 10 * time.Second
	// deniedLimit is how long a broker that is ready may deny the topic: then it has lost it.
	deniedLimit = 10 * time.Second
)

// awaitRecovery waits until the victims say that they are ready, every replica holds what its partition held then, every partition of the
// load has acknowledged something since, every idle one has given back what it holds, and every replica votes.
// Then it waits for the workloads.
func (r *run) awaitRecovery(ctx context.Context, f *Injected, started time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, fault.RecoverLimit)
	defer cancel()
	if err := fault.Ready(ctx, r.cluster, f.Victims); err != nil {
		return err
	}
	ready := time.Now()
	f.Restart = pause.Millis(ready.Sub(started))
	var idleErr error
	var reading sync.WaitGroup
	reading.Go(func() {
		var took time.Duration
		took, idleErr = r.idle.Leads(ctx, ready, 1)
		f.Idle = pause.Millis(took)
	})
	err := r.awaitLoad(ctx, ready)
	now := time.Now()
	if err == nil {
		err = fault.Await(ctx, func() error { return fault.AllVote(ctx, r.cluster, fault.IDs(r.cluster.Brokers())) })
	}
	reading.Wait()
	if err = errors.Join(err, idleErr); err != nil {
		return err
	}
	f.CatchUp = pause.Millis(now.Sub(ready))
	f.Pause = pause.Millis(max(r.load.pauses.Longest(r.load.pauses.Partitions(), f.at, now), r.commits.pauses.Longest([]int32{0}, f.at, now)))
	f.Pauses = r.stepPauses(now)
	for _, w := range r.workloads {
		if err := w.AwaitProgress(ctx); err != nil {
			return err
		}
	}
	return nil
}

// awaitLoad waits until every replica of the load's topic holds what its partition holds now, and every partition has acknowledged something.
func (r *run) awaitLoad(ctx context.Context, ready time.Time) error {
	acked := r.load.acked.Now()
	var replicas fault.CatchUp
	known := ready // when the topic was last not denied
	return fault.Await(ctx, func() error {
		d, err := r.describe(ctx)
		if err == nil {
			err = cmp.Or(replicas.Behind(d), r.load.acked.Since(acked))
		}
		if !errors.Is(err, client.ErrTopicNotFound) {
			known = time.Now()
		}
		switch {
		case err == nil:
			return nil
		case time.Since(known) > deniedLimit:
			return fault.Final(fmt.Errorf("ready, and the topic is lost: %w", err))
		case len(r.load.Violations()) > 0: // it is broken already: waiting shows nothing more
			return fault.Final(fmt.Errorf("ready, and a client was told what it must never be: %w", err))
		}
		return fmt.Errorf("ready, but not recovered within %v: %w", fault.RecoverLimit, err)
	})
}

// stepPauses returns the longest pause of each partition in each step that the fault took since it was injected.
func (r *run) stepPauses(end time.Time) (all []float64) {
	steps := append(r.stage.Steps, end)
	for i, from := range steps[:len(steps)-1] {
		for part := range int32(r.opts.Partitions) {
			all = append(all, pause.Millis(r.load.pauses.Longest([]int32{part}, from, steps[i+1])))
		}
	}
	return all
}

func (r *run) describe(ctx context.Context) (*client.TopicDescription, error) {
	ctx, cancel := context.WithTimeout(ctx, describeIn)
	defer cancel()
	return r.admin.Admin().DescribeTopic(ctx, topic)
}
