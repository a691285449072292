package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// drainPause is the pause between two rounds of transfers, and how often the metadata shard's leader is looked at.
	drainPause = 25 * time.Millisecond
	// handOverTime is what the successors of one partition get together to take it, at first. A hand-over takes three round trips, so
	// Drain gives more the longer it lasts, and ShedLeaderships four times as much after each round that failed, up to handOverMax.
	handOverTime = time.Second
	handOverMax  = 16 * time.Second
	// maxLeft bounds the partitions that the error of Drain names; the others are counted.
	maxLeft = 20
)

// Drain hands every leadership that another living broker can take to that broker, transferParallel at a time, and
// again as long as some remain, until ctx ends. It returns an error that names what remains; partitions without
// another living replica are not counted.
func (c *Controller) Drain(ctx context.Context) error {
	for begun := time.Now(); ; {
		g := errgroup.Group{}
		g.Go(func() error { return c.handOverMeta(ctx, c.eligibleMetaLeaders()) })
		g.Go(func() error { return c.handOverAll(ctx, c.cfg.CanLead, handOverTime+time.Since(begun)) })
		err := g.Wait()
		left := c.left()
		if len(left) == 0 {
			return nil
		}
		if !wait.For(ctx, drainPause) {
			return fmt.Errorf("drain: %s: %w", strings.Join(left, ", "), errors.Join(ctx.Err(), err))
		}
	}
}

// left says what is led here though another broker could lead it.
func (c *Controller) left() (all []string) {
	if c.leadsMeta() && len(c.eligibleMetaLeaders()) > 0 {
		all = append(all, "the metadata shard is still led here")
	}
	if left := c.transferable(c.cfg.CanLead); len(left) > 0 {
		all = append(all, fmt.Sprintf("%d partitions are still led here: %s", len(left), names(xslices.Map(left, (*replica).spec))))
	}
	return all
}

// WithoutSuccessor names the partitions that are led here and that no other living broker can lead, "" if there are none: they stop with this broker.
func (c *Controller) WithoutSuccessor() string {
	var sole []*spec
	for _, r := range c.running() {
		if l := r.lead.Load(); l != nil && l.Self && len(c.eligibleLeaders(r, c.cfg.CanLead)) == 0 {
			sole = append(sole, r.spec())
		}
	}
	for _, s := range c.sleeping() {
		if s.voters == 1 {
			sole = append(sole, s.spec)
		}
	}
	return names(sole)
}

// names names replicas as topic/partition, at most maxLeft of them.
func names(replicas []*spec) string {
	all := xslices.Map(replicas, func(s *spec) string { return fmt.Sprintf("%s/%d", s.topic, s.tp.Partition) })
	slices.Sort(all)
	if more := len(all) - maxLeft; more > 0 {
		all = append(all[:maxLeft], fmt.Sprintf("%d more", more))
	}
	return strings.Join(all, " ")
}

// ShedLeaderships hands leaderships over to brokers that would take publishes, one round of transfers. A
// broker whose disk is nearly full refuses publishes, so it calls this for as long as that lasts: an election may make it a
// leader again. What nobody else can lead stays here, and so does the metadata shard, which a reserve is kept for.
func (c *Controller) ShedLeaderships(ctx context.Context) error {
	patience := max(handOverTime, time.Duration(c.patience.Swap(0)))
	ctx, cancel := context.WithTimeout(ctx, 2*patience) // the reason may pass
	defer cancel()
	err := c.handOverAll(ctx, c.cfg.CanServe, patience)
	if err != nil {
		c.patience.Store(int64(min(4*patience, handOverMax)))
	}
	return err
}

// handOverAll hands every leadership to a broker that is fit, transferParallel at a time. The successors of each have patience to take it.
func (c *Controller) handOverAll(ctx context.Context, fit func(protocol.BrokerID) bool, patience time.Duration) error {
	g := errgroup.Group{}
	g.SetLimit(transferParallel)
	for _, r := range c.transferable(fit) {
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			return c.handOver(ctx, r, c.eligibleLeaders(r, fit))
		})
	}
	return g.Wait()
}

// transferable returns the replicas that lead and that a broker which is fit can relieve. Those whose best successor has to catch up come last:
// they hold up nobody.
func (c *Controller) transferable(fit func(protocol.BrokerID) bool) []*replica {
	var ready, late []*replica
	for _, r := range c.running() {
		if l := r.lead.Load(); l == nil || !l.Self {
			continue
		}
		switch targets := c.eligibleLeaders(r, fit); {
		case len(targets) == 0:
		case c.follows(r.spec().shard, targets[0]):
			ready = append(ready, r)
		default:
			late = append(late, r)
		}
	}
	return append(ready, late...)
}

// eligibleLeaders returns the other brokers that are fit to lead in the place of r, best first.
func (c *Controller) eligibleLeaders(r *replica, fit func(protocol.BrokerID) bool) []protocol.BrokerID {
	return c.successors(r.spec().brokers(), r.spec().shard, fit)
}

// eligibleMetaLeaders returns the other brokers that are fit to lead the metadata shard, best first.
func (c *Controller) eligibleMetaLeaders() []protocol.BrokerID {
	return c.successors(c.metaVoters(), raftnode.MetaShard, c.cfg.CanLead)
}

// successors returns the other brokers that are fit to take over, best first: see rank, and then in turn, so that the leaderships of this
// broker spread.
func (c *Controller) successors(brokers []protocol.BrokerID, shard uint64, fit func(protocol.BrokerID) bool) []protocol.BrokerID {
	others := slices.DeleteFunc(slices.Clone(brokers), func(b protocol.BrokerID) bool {
		return b == c.cfg.Self || !fit(b)
	})
	if len(others) == 0 {
		return nil
	}
	turn := int(shard % uint64(len(others)))
	others = append(others[turn:], others[:turn]...)
	c.rank(shard, others, brokers[0])
	return others
}

// rank sorts the successors of a shard led here, best first: those that follow its log before those that would have to catch up, then those that
// would take publishes, then the preferred one.
func (c *Controller) rank(shard uint64, targets []protocol.BrokerID, preferred protocol.BrokerID) {
	worth := make(map[protocol.BrokerID]int, len(targets))
	for _, b := range targets {
		if c.follows(shard, b) {
			worth[b] += 4
		}
		if c.cfg.CanServe(b) {
			worth[b] += 2
		}
		if b == preferred {
			worth[b]++
		}
	}
	slices.SortStableFunc(targets, func(a, b protocol.BrokerID) int { return worth[b] - worth[a] })
}

// follows reports whether a broker has nearly all of the log of a shard led here.
func (c *Controller) follows(shard uint64, b protocol.BrokerID) bool {
	match, known := c.host.match(shard, b)
	last, _ := c.host.last(shard)
	return known && match+successorLag >= last
}

// successorLag is how many entries a successor may lack: it gets them before the old leader falls silent.
const successorLag = 1000

// handOver hands a leadership to one of the brokers, the first that takes it.
func (c *Controller) handOver(ctx context.Context, r *replica, targets []protocol.BrokerID) error {
	return offer(ctx, targets, func(ctx context.Context, to protocol.BrokerID) error {
		err := r.transfer(ctx, to, 0)
		if l := r.lead.Load(); err == nil || l != nil && !l.Self {
			return nil // it may have gone elsewhere
		}
		if !errors.Is(err, protocol.ErrOverloaded) { // else it was asked a moment ago
			c.log.Warn("leadership was not handed over", "topic", r.spec().topic, "partition", r.spec().tp.Partition,
				"to", to, "err", err)
		}
		return err
	})
}

// offer asks the successors to take a leadership, one after the other, until one does. Each gets an equal share of the time that is left: one that
// has to catch up, or does not answer, leaves the others theirs.
func offer(ctx context.Context, targets []protocol.BrokerID, ask func(context.Context, protocol.BrokerID) error) error {
	err := errNoSuccessor
	for i, to := range targets {
		share, cancel := context.WithCancel(ctx)
		if end, ok := ctx.Deadline(); ok {
			share, cancel = context.WithTimeout(ctx, time.Until(end)/time.Duration(len(targets)-i))
		}
		err = ask(share, to)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
	}
	return err
}

// Errors of hand-overs.
var (
	errNoSuccessor = errors.New("no other broker can take the leadership")
	errNotTaken    = errors.New("another election was won here")
)

func (c *Controller) leadsMeta() bool {
	l, _ := c.host.leader(raftnode.MetaShard)
	return l.Self && c.hasMeta()
}

// handOverMeta hands the metadata shard to one of the brokers, the first that takes it, within transferWait for each.
// During a move, a target may vote before the metadata names it as a voter.
func (c *Controller) handOverMeta(ctx context.Context, targets []protocol.BrokerID) error {
	if !c.leadsMeta() || len(targets) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(len(targets))*transferWait)
	defer cancel()
	return offer(ctx, targets, func(ctx context.Context, to protocol.BrokerID) error {
		err := c.host.transfer(ctx, raftnode.MetaShard, to)
		if !c.leadsMeta() {
			return nil
		}
		if err == nil {
			err = errNotTaken
		}
		c.log.Warn("leadership of the metadata was not handed over", "to", to, "err", err)
		return err
	})
}

// transferWait is what each successor of the metadata shard gets to take it.
const transferWait = time.Second
