package clients

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/network"
	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/testbed"
)

var (
	// outageEach is the time from one outage to the next, unless that is not over yet, and outageFor how long a leader stands still or is cut off.
	outageEach = 5 * time.Second
	outageFor  = fault.Millis(1500, 3000)
	downFor    = fault.Millis(0, 800) // how long one that was killed is away
)

// workOutages harms the leader of a partition every few seconds: SIGKILL, SIGSTOP and a cut of its network in turns.
type workOutages struct {
	*clients
	fronts   *network.Fronts
	random   *rand.Rand
	timeline *timeline
}

// run goes on until ctx ends. All brokers run then.
func (o *workOutages) run(ctx context.Context) {
	ways := []func(context.Context, int) error{o.kill, o.stop, o.cut}
	for turn := 0; ctx.Err() == nil; turn++ {
		begun := time.Now()
		if err := o.harm(ctx, ways[turn%len(ways)]); err != nil && !errors.Is(err, ctx.Err()) {
			o.Violation("%v", err)
			return
		}
		_ = testbed.Sleep(ctx, outageEach-time.Since(begun))
	}
}

func (o *workOutages) harm(ctx context.Context, way func(context.Context, int) error) error {
	d, err := o.describe(ctx)
	if err != nil {
		return err
	}
	id := int(d.Partitions[o.random.IntN(len(d.Partitions))].Leader)
	if id == 0 {
		return nil // it is just changing
	}
	defer o.timeline.disturb()()
	return way(ctx, id)
}

// kill ends a broker and starts it again, also if ctx ends meanwhile.
func (o *workOutages) kill(ctx context.Context, id int) error {
	return o.without(ctx, id, func() error {
		_ = testbed.Sleep(ctx, downFor.Draw(o.random))
		return nil
	})
}

// withoutLeader kills the leader of a random partition of a topic, and keeps it down while do runs.
func (o *workOutages) withoutLeader(ctx context.Context, topic string, do func() error) error {
	var id int
	err := fault.Within(ctx, fault.RecoverLimit, func(ctx context.Context) error {
		d, err := o.Admin().DescribeTopic(ctx, topic)
		if err != nil {
			return err
		}
		id = int(d.Partitions[o.random.IntN(len(d.Partitions))].Leader)
		if id == 0 {
			return fmt.Errorf("a partition of %s has no leader", topic)
		}
		return payload.AllAnswer(d) // a second broker must not be missing
	})
	if err != nil {
		return err
	}
	defer o.timeline.disturb()()
	return o.without(ctx, id, do)
}

// without kills a broker, calls do, and starts the broker again, even if do fails or ctx ends.
func (o *workOutages) without(ctx context.Context, id int, do func() error) error {
	whole, cancel := context.WithTimeout(context.WithoutCancel(ctx), fault.RecoverLimit)
	defer cancel()
	if err := o.Cluster.Kill(whole, id); err != nil {
		return err
	}
	o.Count("leader_kills", 1)
	failed := do()
	starting, cancelStart := context.WithTimeout(context.WithoutCancel(ctx), fault.RecoverLimit)
	defer cancelStart()
	return errors.Join(failed, o.Cluster.Start(starting, id))
}

func (o *workOutages) stop(ctx context.Context, id int) error {
	if err := fault.Freeze(ctx, o.Cluster, id); err != nil {
		return errors.Join(err, o.Cluster.Resume(id))
	}
	o.Count("leader_stops", 1)
	_ = testbed.Sleep(ctx, outageFor.Draw(o.random))
	return o.Cluster.Resume(id)
}

// cut lets nothing pass from and to a broker.
func (o *workOutages) cut(ctx context.Context, id int) error {
	if err := o.fronts.Silence(id); err != nil {
		return errors.Join(err, o.fronts.Heal())
	}
	o.Count("leader_cuts", 1)
	_ = testbed.Sleep(ctx, outageFor.Draw(o.random))
	return o.fronts.Heal()
}
