package world

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/protocol"
)

// drill is the state of a site that restores a copy.
type drill struct {
	at      string // restore.at
	source  *objectstoretest.Memory
	spoiled bool     // the source is a copy of the store that has lost or damaged an object
	touched sync.Map // its keys become model.Restore.Touched
	exit    error    // why a broker has given up; the world's mutex guards it
}

// restoredLine is how a copy tells the operator which state it has.
var restoredLine = regexp.MustCompile(`msg=restored .*state_of=(\S+)`)

// noteRestored looks for that in a line of the brokers' logs.
func (w *world) noteRestored(line string) {
	if found := restoredLine.FindStringSubmatch(line); found != nil {
		at, _ := time.Parse(time.RFC3339Nano, found[1]) // The model rejects a state that is newer than its time.
		w.update(func() { w.copiedAt = at.Sub(w.began) })
	}
}

// newRestore describes the state that the step asks for.
func (c *call) newRestore(now time.Duration) *model.Restore {
	return &model.Restore{Drill: c.Verb == "drill", Named: c.Has("ago"), Target: max(now-c.Duration("ago"), c.earliestTarget(now)), Began: now}
}

// earliestTarget follows the creation of the topics, because a world that has lost them would test little.
func (c *call) earliestTarget(now time.Duration) time.Duration {
	earliest := c.archivedAt
	c.update(func() {
		for _, t := range c.topics {
			earliest = max(earliest, min(now, t.Settings[0].To+2*time.Second))
		}
	})
	return earliest
}

func (w *world) namedTime(r *model.Restore) time.Time {
	if !r.Named {
		return time.Time{}
	}
	return w.began.Add(r.Target).Truncate(time.Millisecond)
}

// restoreCopy restores the archive onto other machines. It records no event, so it excuses no failure at the source.
func (c *call) restoreCopy() error {
	return c.exclusively("drill", func() error {
		err := c.restore(c.newRestore(c.now()))
		nearest, refused := c.nearestMoment(err)
		if !refused {
			return err
		}
		r := c.newRestore(c.now())
		if r.Target = nearest; nearest < c.earliestTarget(r.Began) {
			return errNothingToDo
		}
		return c.restore(r)
	})
}

func (c *call) restore(r *model.Restore) (err error) {
	s, d := newSite("copy", copyBase, c.Int("brokers")), &drill{source: &c.store}
	if s.drill = d; r.Named {
		d.at = c.namedTime(r).Format(time.RFC3339Nano)
	}
	switch {
	case c.Has("torn"):
		d.source, err = c.tear(c.Text("torn"))
	case c.Has("lifecycle") && !r.Named:
		d.source, err = c.afterLifecycle()
	case c.Has("object"):
		d.source, d.spoiled, err = c.afterMishap(r)
	}
	if err != nil {
		return err
	}
	c.spoiledCopy.Store(d.spoiled)
	if !d.spoiled { // Revocations count only up to the last intact moment.
		r.Archived = c.archivedUntil(d.source)
	}
	defer c.links.add(func(from, to netip.AddrPort) simnet.Link {
		if s.has(from.Addr()) && !s.has(to.Addr()) && to.Addr() != operatorAddr {
			d.touched.Store("contacted "+to.String(), true)
		}
		return simnet.Link{}
	})()
	c.startSite(s)
	defer c.removeCopy(s)
	if err := c.awaitCopy(s, r); err != nil {
		return err
	}
	r.Outdated = c.outdatedAt(c.archiveIn(&c.store), 0, r.Cut)
	c.tryLeavers(s, r)
	err = c.inspectCopy(s, r)
	for what := range d.touched.Range {
		r.Touched = append(r.Touched, what.(string))
	}
	c.update(func() { c.history.Restores = append(c.history.Restores, r) })
	if err != nil { // No fault affects the copy's machines.
		return fmt.Errorf("%w: the copy does not work: %w", errWrong, err)
	}
	return nil
}

func (c *call) awaitCopy(s *site, r *model.Restore) error {
	nodes := c.nodesOf(s)
	if c.Has("interrupted") {
		time.Sleep(time.Millisecond + rand.N(400*time.Millisecond))
		c.kill(nodes[0], nodes[0].process.Load(), losePower(len(c.plan)))
	}
	var exit error
	ended := within(func() bool {
		exit = locked(c.world, func() error { return s.drill.exit })
		return exit != nil || !slices.ContainsFunc(nodes, func(n *node) bool { return !n.ready() })
	})
	switch retention := c.config.Duration("archive-retention"); {
	case s.drill.spoiled && (archive.IsDamage(exit) || errors.As(exit, new(*archive.MomentError))):
		return errNothingToDo
	case exit != nil && c.Has("lifecycle") && !r.Named && s.drill.source != &c.store:
		return fmt.Errorf("%w: the copy needs the archive's first cut: %w", errWrong, exit)
	case exit != nil && retention > 0 && c.now()-r.Target > retention: // The source has pruned that time meanwhile.
		return errNothingToDo
	case exit != nil || !ended:
		return errors.Join(fmt.Errorf("%w: the copy does not start", errWrong), exit)
	}
	r.Cut = locked(c.world, func() time.Duration { return c.copiedAt })
	return nil
}

func (c *call) removeCopy(s *site) {
	for _, n := range c.nodesOf(s) {
		c.update(func() { n.retired = true })
		c.kill(n, n.process.Load(), func(*storefs.Mem) *storefs.Mem { return c.image.Clone() })
	}
}

// inspectCopy reads everything, and then writes to each topic. If such a record reached the source, it would be a phantom.
func (c *call) inspectCopy(s *site, r *model.Restore) error {
	ctx, cancel := context.WithTimeout(c.ctx, promotionPatience)
	defer cancel()
	nc, err := client.Connect(ctx, c.endpointsOf(s, clientPort), c.clientOptions(c.network.Process(operatorAddr), "inspector", "operator")...)
	if err != nil {
		return err
	}
	defer closing(nc)
	if err := c.readRestored(nc, r); err != nil {
		return err
	}
	for _, scan := range r.Scans {
		at, err := nc.Publish(ctx, scan.Topic, client.Record{Key: []byte("k1"), Value: []byte("drill")})
		if err == nil {
			r.Probes = append(r.Probes, &model.Message{Topic: scan.Topic, Place: &model.Place{Partition: int(at.Partition), Offset: int64(at.Offset)}})
		} else if !isAny(err, client.ErrTopicNotFound, client.ErrLimitExceeded) {
			return err
		}
	}
	return nil
}

// readRestored reads all topics of a restored cluster. Transactions that were open at the cut hide the later records
// until their coordinators have ended them, so it reads again while the model objects.
func (c *call) readRestored(nc *client.Client, r *model.Restore) (err error) {
	for _, pause := range []time.Duration{0, 2 * time.Second, 2 * transactionTimeout, 2 * model.Recovery} {
		time.Sleep(pause)
		var results []model.Result
		var scans []*model.Consumer
		if err = nil; r.Drill {
			results, err = c.readResults(nc)
		}
		for _, t := range c.knownTopics() {
			scan, scanErr := c.scanRestored(nc, t)
			scans, err = append(scans, scan), errors.Join(err, scanErr)
		}
		found := locked(c.world, func() []model.Violation {
			r.Scans, r.Results = scans, results
			return model.CheckRestore(&c.history, r)
		})
		if len(found) == 0 && err == nil {
			break
		}
		c.tracef("reading the restored state again: %v, %v", err, found[:min(1, len(found))])
	}
	return err
}

func (c *call) scanRestored(nc *client.Client, t *topic) (*model.Consumer, error) {
	scan := &model.Consumer{Client: c.record.Client, Span: c.open(), Role: model.Scan, Topic: t.Name}
	visit, err := func(m *client.Message) { c.receive(scan, m, 0) }, error(nil)
	if t.Compacted {
		err = c.scan(nc, t.Name, visit, client.StartAt(client.LatestPerKey()))
	}
	if !t.Compacted || errors.Is(err, protocol.ErrInvalidRequest) { // The topic had no compaction at the cut.
		err = c.scan(nc, t.Name, visit)
	}
	err = unless(err, client.ErrTopicNotFound)
	c.stop(scan, err == nil)
	return scan, err
}

func (c *call) readResults(nc *client.Client) (results []model.Result, err error) {
	for _, name := range c.outputs {
		err = errors.Join(err, c.scan(nc, name, func(m *client.Message) {
			var result model.Result
			if string(m.Key) == resultKey && json.Unmarshal(m.Value, &result) == nil {
				results = append(results, result)
			}
		}))
	}
	return results, err
}

// tear returns a copy of the store whose latest cut leaves a topic at the previous one. Each group is intact by itself.
func (c *call) tear(topic string) (*objectstoretest.Memory, error) {
	cut, err := c.archiveIn(&c.store).Latest(c.ctx)
	if err != nil {
		return nil, err
	}
	torn, err := c.storeWithout(archive.CutName(cut.Seq))
	cut.Groups = slices.DeleteFunc(cut.Groups, func(g archive.Group) bool { return g.Topic == topic })
	return torn, errors.Join(err, c.archiveIn(torn).Publish(c.ctx, cut))
}
