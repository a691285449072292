package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// pollLimit is how long a poll waits for a broker that some majority needs, and pollGrace for any other.
	pollLimit = 2 * time.Second
	pollGrace = 10 * time.Millisecond
	// minHold and maxHold bound the time after which a hold expires. Only a failure makes a hold last that long.
	minHold = 50 * time.Millisecond
	maxHold = 800 * time.Millisecond
	// commitLimit is how long a position may take to be committed.
	commitLimit = time.Second
)

// group is a Raft group as an image describes it.
type group struct {
	*meta.Partition
	topic string
	tp    protocol.TopicPartition
}

func (g group) String() string {
	return archive.Group{Topic: g.topic, Partition: g.tp.Partition}.Name()
}

// holders returns the voters, and the replica that a move adds.
func (g group) holders() []meta.Replica {
	if g.Move == nil || g.Move.Add.Broker == 0 {
		return g.Replicas
	}
	return append(slices.Clip(g.Replicas), g.Move.Add)
}

func groupsOf(im *meta.Image) iter.Seq[group] {
	return func(yield func(group) bool) {
		if !yield(group{Partition: &im.Meta}) {
			return
		}
		for _, t := range im.Topics() {
			for i := range t.Partitions {
				if !yield(group{&t.Partitions[i], t.Name, protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(i)}}) {
					return
				}
			}
		}
	}
}

// peer is the coordinator's copy of a broker's ledger. The coordinator has one of its own too.
type peer struct {
	id protocol.BrokerID
	report
	err        error // of the last poll or hold
	roundTrip  time.Duration
	polling    bool
	avoidUntil time.Time // an upload has failed there
	verified   uint64    // the epoch of the ledger in which the coordinator has read one of its uploads
}

// merge reports whether anything has changed.
func (p *peer) merge(r report) (changed bool) {
	changed = r.Version != p.Version || r.AllFenced != p.AllFenced || !slices.Equal(r.Fenced, p.Fenced)
	if r.Version.Epoch == p.Version.Epoch && p.Logs != nil {
		maps.Copy(p.Logs, r.Logs)
		r.Logs = p.Logs
	}
	p.report = r
	return changed
}

// witnesses are the peers whose reports count.
type witnesses []*peer

// log returns the log of a replica, if its report can be trusted. A replica that has not been created yet is empty.
func (w witnesses) log(g group, r meta.Replica) (raftnode.LogState, bool) {
	for _, p := range w {
		if p.id == r.Broker {
			log, stored := p.Logs[g.Shard]
			_, fenced := slices.BinarySearch(p.Fenced, g.Shard)
			return log, !fenced && !p.AllFenced && (!stored || log.Replica == r.ReplicaID)
		}
	}
	return raftnode.LogState{}, false
}

func (w witnesses) haveMajority(g group) bool {
	return g.HasMajority(func(r meta.Replica) bool {
		_, ok := w.log(g, r)
		return ok
	})
}

// highest returns the most up-to-date end of a group's logs, and the last entry that any of them has compacted.
func (w witnesses) highest(g group) (last raftnode.Position, compacted uint64) {
	for _, r := range g.holders() {
		if log, ok := w.log(g, r); ok {
			if compacted = max(compacted, log.Compacted); last.Before(log.Last) {
				last = log.Last
			}
		}
	}
	return last, compacted
}

// fewest returns the shortest prefix that has a majority of every group of which all witnesses have one.
func (w witnesses) fewest(im *meta.Image) witnesses {
	n := 1
	for g := range groupsOf(im) {
		for !w[:n].haveMajority(g) && w.haveMajority(g) {
			n++
		}
	}
	return w[:n]
}

func (w witnesses) cover(im *meta.Image) bool {
	for g := range groupsOf(im) {
		if !w.haveMajority(g) {
			return false
		}
	}
	return true
}

type polled struct {
	peer   *peer
	asked  time.Time
	report report
	err    error
}

func (c *coordinator) peer(id protocol.BrokerID) *peer {
	if c.peers[id] == nil {
		c.peers[id] = &peer{id: id}
	}
	return c.peers[id]
}

// poll returns this broker and those that have answered, the quickest first. A late answer arrives in a later round,
// where it only updates the copy.
func (c *coordinator) poll(ctx context.Context, im *meta.Image) witnesses {
	begun, self := time.Now(), c.peer(c.cfg.Self)
	own, _ := c.report(&reportRequest{Since: self.Version}) // only a hold can fail
	c.dirty = self.merge(own) || c.dirty
	maps.DeleteFunc(c.peers, func(id protocol.BrokerID, p *peer) bool { return p != self && !p.polling && im.Retired(id) })
	open, answered := 0, witnesses{self}
	for _, b := range im.Brokers() {
		if p := c.peer(b.ID); p != self && c.cfg.Alive(b.ID) {
			c.startPoll(ctx, p)
		}
	}
	for _, p := range c.peers {
		if p.polling {
			open++
		}
	}
	for grace := time.After(pollGrace); open > 0 && (grace != nil || !answered.cover(im)); {
		select {
		case <-ctx.Done():
			return answered
		case <-grace:
			grace = nil
		case a := <-c.polled:
			p := a.peer
			if p.polling, p.err, p.roundTrip = false, a.err, time.Since(a.asked); a.err == nil {
				c.dirty = p.merge(a.report) || c.dirty
			}
			if a.asked.Before(begun) && c.cfg.Alive(p.id) {
				c.startPoll(ctx, p)
			} else if open--; a.err == nil && !a.asked.Before(begun) {
				answered = append(answered, p)
			}
		}
	}
	return answered
}

func (c *coordinator) startPoll(ctx context.Context, p *peer) {
	if p.polling {
		return
	}
	p.polling = true
	asked, req := time.Now(), &request{Report: &reportRequest{Since: p.Version}}
	c.wg.Go(func() {
		resp, err := c.ask(ctx, p.id, pollLimit, req)
		select {
		case c.polled <- polled{p, asked, resp.Report, err}:
		case <-ctx.Done():
		}
	})
}

// hold updates the copies of the witnesses to one moment. It returns that moment, and those for which it has succeeded.
// The first witness is this broker, which needs no hold because it reads its own ledger at that moment.
func (c *coordinator) hold(ctx context.Context, w witnesses) (witnesses, time.Time) {
	id, self, others := rand.Uint64()|1, w[0], w[1:]
	limit := min((minHold+3*w[len(w)-1].roundTrip)<<c.expired, maxHold)
	// The slow brokers are held first, so that the quick ones pause only for their own round trip.
	quick := 0
	for quick < len(others) && others[quick].roundTrip <= 2*others[0].roundTrip+pollGrace {
		quick++
	}
	begun := time.Now()
	for _, tier := range []witnesses{others[quick:], others[:quick]} {
		inParallel(tier, func(p *peer) {
			var resp response
			if resp, p.err = c.ask(ctx, p.id, limit, &request{Report: &reportRequest{Since: p.Version, Hold: id, Limit: limit}}); p.err == nil {
				p.merge(resp.Report)
			}
		})
	}
	own, moment := c.cfg.Ledger.Report(self.Version), c.cfg.Now()
	c.metrics.holds.Observe(time.Since(begun).Seconds())
	inParallel(others, func(p *peer) {
		_, err := c.ask(ctx, p.id, maxHold, &request{Release: id})
		p.err = cmp.Or(p.err, err)
	})
	self.merge(report{LedgerReport: own, Exclude: self.Exclude})
	valid := slices.DeleteFunc(slices.Clone(w), func(p *peer) bool { return p.err != nil })
	if len(valid) < len(w) {
		c.expired = min(c.expired+2, 4)
	} else {
		c.expired = max(c.expired-1, 0)
	}
	return valid, moment
}

func inParallel[T any](all []T, f func(T)) {
	var wg sync.WaitGroup
	for i := 1; i < len(all); i++ {
		wg.Go(func() { f(all[i]) })
	}
	if len(all) > 0 {
		f(all[0])
	}
	wg.Wait()
}

// imageAt returns the metadata at the position that the witnesses give it. That image also names the voters from which
// the position is taken, so the two must agree.
func (c *coordinator) imageAt(ctx context.Context, w witnesses, trail *meta.Trail) (*meta.Image, error) {
	ctx, cancel := context.WithTimeout(ctx, commitLimit)
	defer cancel()
	at, _ := w.highest(group{Partition: &c.cfg.Meta.Image().Meta})
	if err := c.cfg.Ledger.Await(ctx, raftnode.MetaShard, at); err != nil {
		return nil, fmt.Errorf("the metadata: %w", err)
	}
	if im := trail.At(at.Index); im != nil {
		if same, _ := w.highest(group{Partition: &im.Meta}); same == at {
			return im, nil
		}
	}
	return nil, errors.New("the metadata changed during the cut")
}

func (c *coordinator) errNoMajority(g group) error {
	if c.inTransaction[g.tp] {
		return errInTransaction(g)
	}
	err := fmt.Errorf("no majority of the replicas of %s is available", g)
	for _, r := range g.holders() {
		if p := c.peer(r.Broker); p.err != nil && c.cfg.Alive(p.id) {
			return fmt.Errorf("%w: %w", err, p.err)
		}
	}
	return err
}
