package membership

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// changeLimit is how long a broker that joined may wait for its share of the replicas, and one that leaves for its end.
	changeLimit = 60 * time.Second
	// moveLimit is how long the move of one replica may take, apart from copying its cargo.
	moveLimit = 30 * time.Second
	// moveRate is a move's share of the default moves.rate, in bytes per second.
	moveRate = 8 << 20
	// drainLimit is how long a drained broker may lead, and exitLimit how long one may take to end that was asked to.
	drainLimit = 10 * time.Second
	exitLimit  = 10 * time.Second
	lookEach   = 200 * time.Millisecond
)

// operation is what the faults have in common that harm nobody: an operator changes the cluster while the load goes on. Inject begins
// it, Prove waits for its end, Recover takes back what is left. No broker is named as a victim, so all must go on all the while.
//
// A step that takes longer than its bound is a violation, and ends the run. Counts, each behind the fault's name: moves (of
// replicas that were seen), moves_undone, newcomers (replicas that were seen for the first time, see arrivals), longest_move_ms, and those of the fault.
type operation struct {
	*fault.Errand
	stage  *fault.Stage
	random *rand.Rand
	do     func(context.Context) error // what the operator does
	over   chan error                  // how it ended

	copyTime time.Duration // that a replica's cargo takes at moveRate
}

func newOperation(s *fault.Stage, name string, do func(context.Context) error) operation {
	return operation{Errand: s.Errand(name), stage: s, random: rand.New(rand.NewPCG(s.Seed, 27)), do: do}
}

// Inject begins it.
func (o *operation) Inject(ctx context.Context, c *localcluster.Cluster, _ []int) error {
	acting, err := o.Begin(ctx, c)
	if err != nil {
		return err
	}
	watching, still := context.WithCancel(acting)
	o.over = make(chan error, 1)
	o.Go(func() { o.watchMoves(watching) })
	o.Go(func() { o.watchArrivals(watching) })
	o.Go(func() {
		defer still()
		o.over <- o.do(acting)
	})
	return nil
}

// Prove waits until it is done.
func (o *operation) Prove(ctx context.Context, _ *localcluster.Cluster, _ []int) error {
	select {
	case err := <-o.over:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%s: %w", o.Name, ctx.Err())
	}
}

// Recover has nothing to take back.
func (o *operation) Recover(ctx context.Context, _ *localcluster.Cluster, _ []int) error {
	return o.End(ctx)
}

// within waits until something holds. It not being so in time is a violation.
func (o *operation) within(ctx context.Context, limit time.Duration, what func(context.Context) error) error {
	return o.Blame(ctx, fault.Poll(ctx, limit, lookEach, what))
}

// status returns what the brokers say of one of them; nil if the cluster does not know it, or no more.
func (o *operation) status(ctx context.Context, id int) (*client.BrokerStatus, error) {
	all, err := o.Admin().ClusterStatus(ctx)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(all, func(b client.BrokerStatus) bool { return b.ID == protocol.BrokerID(id) })
	if at < 0 {
		return nil, nil //nolint:nilnil // not to be there is an answer
	}
	return &all[at], nil
}

// any returns one of the brokers.
func (o *operation) any() int {
	all := o.Cluster.Brokers()
	return all[o.random.IntN(len(all))].ID
}

// even waits until no replica moves and each broker has as many of them as the others, but for one.
func (o *operation) even(ctx context.Context) error {
	return o.within(ctx, changeLimit, func(ctx context.Context) error { return fault.Settled(ctx, o.Admin(), o.Cluster.Brokers()) })
}

// join adds a broker to the cluster and waits until it is ready.
func (o *operation) join(ctx context.Context) error {
	joining, cancel := context.WithTimeout(ctx, changeLimit)
	defer cancel()
	_, err := o.Cluster.Join(joining)
	if err != nil && ctx.Err() == nil {
		o.Violation("a broker could not join: %v", err)
	}
	o.Count("joined", 1)
	return err
}

// retired waits until the cluster does not know a broker any more that leaves.
func (o *operation) retired(ctx context.Context, id int) error {
	return o.within(ctx, changeLimit, func(ctx context.Context) error {
		b, err := o.status(ctx, id)
		if err != nil || b == nil {
			return err
		}
		return errors.Join(fmt.Errorf("broker %d is %s and has %d replicas", id, b.State, b.Replicas), b.Err)
	})
}

// caughtUp waits until every replica answers and has what its partition has now.
func (o *operation) caughtUp(ctx context.Context) error {
	var replicas fault.CatchUp
	return o.within(ctx, fault.RecoverLimit, func(ctx context.Context) error {
		d, err := o.Admin().DescribeTopic(ctx, fault.Topic)
		if err != nil {
			return err
		}
		return replicas.Behind(d)
	})
}

// watchMoves notes each move of a replica and how long it takes, as far as can be seen from outside, until ctx ends.
func (o *operation) watchMoves(ctx context.Context) {
	type seen struct {
		begun         time.Time
		undone, tardy bool
	}
	moves := map[uint64]*seen{}
	for testbed.Sleep(ctx, lookEach) == nil {
		now, err := o.Admin().Moves(ctx)
		if err != nil {
			continue // a broker was away: the next one is asked
		}
		for _, m := range now {
			s := moves[m.ID]
			if s == nil {
				s = &seen{begun: time.Now()}
				moves[m.ID] = s
				o.Count("moves", 1)
			}
			if m.Undo && !s.undone {
				s.undone = true
				o.Count("moves_undone", 1)
			}
			took := time.Since(s.begun)
			o.Most("longest_move_ms", took.Milliseconds())
			if limit := moveLimit + o.copyTime; took > limit && !s.tardy {
				s.tardy = true
				o.Violation("a move takes more than %v: %+v", limit, m)
			}
		}
	}
}

// watchArrivals judges replicas that are new, until ctx ends.
func (o *operation) watchArrivals(ctx context.Context) {
	a := newArrivals()
	for testbed.Sleep(ctx, lookEach) == nil {
		d, err := o.Admin().DescribeTopic(ctx, fault.Topic)
		if err != nil {
			continue
		}
		for _, late := range a.look(d, time.Now()) {
			o.Violation("%s", late)
		}
	}
	o.Count("newcomers", a.judged)
}

// removed forgets a broker that has ended, and keeps its log.
func (o *operation) removed(id int) error {
	return errors.Join(fault.KeepLog(o.Cluster, id), o.Cluster.Remove(id))
}
