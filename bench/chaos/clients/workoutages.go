package clients

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/network"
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
	fronts *network.Fronts
	random *rand.Rand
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
	return way(ctx, id)
}

// kill ends a broker and starts it again, also if ctx ends meanwhile.
func (o *workOutages) kill(ctx context.Context, id int) error {
	whole, cancel := context.WithTimeout(context.WithoutCancel(ctx), fault.RecoverLimit)
	defer cancel()
	if err := o.Cluster.Kill(whole, id); err != nil {
		return err
	}
	o.Count("leader_kills", 1)
	_ = testbed.Sleep(ctx, downFor.Draw(o.random))
	if err := o.Cluster.Spawn(id); err != nil {
		return err
	}
	return o.Cluster.WaitReady(whole, id)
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
