package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// pollTimeout is how long a client's request waits for the recovery, and how long a result waits for the next request.
	pollTimeout = 2 * time.Second
	// checkTimeout is how long a survivor may fail to answer before anything has changed, and stepTimeout afterwards.
	checkTimeout = 6 * time.Second
	stepTimeout  = time.Minute
	// maxRounds bounds how often the survivors are examined while partitions keep changing.
	maxRounds = 30
	// parallelOrders leaves some of the connections that a peer accepts to other requests.
	parallelOrders = 4
)

// coordinator is one attempt to recover from a lost majority.
type coordinator struct {
	*Manager
	wire.RecoverCluster
	survivors  []protocol.BrokerID
	patience   time.Duration      // for one order or command
	generation uint32             // that this attempt has begun; 0: none yet
	archived   *meta.Machine      // nil unless the archive is ahead of the surviving metadata
	promotion  *promotion.Options // nil unless the cluster continues from the archive
	step       atomic.Pointer[string]

	done   chan struct{} // closed once the following fields are final
	result wire.RecoverClusterOK
	err    error
	ended  time.Time
}

// RecoverMajority starts the recovery from the loss of some brokers unless it is running, and briefly waits for it.
func (m *Manager) RecoverMajority(ctx context.Context, r *wire.RecoverCluster) (*wire.RecoverClusterOK, error) {
	lost := slices.Compact(slices.Sorted(slices.Values(r.Lost)))
	if len(lost) == 0 || len(lost) > meta.MaxBrokers {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "name between 1 and %d lost brokers", meta.MaxBrokers)
	}
	if !slices.Contains([]string{"", wire.RecoverFromArchive, wire.RecoverFromSurvivors}, r.Source) {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the source %q is neither archive nor survivors", r.Source)
	}
	m.mu.Lock()
	c := m.coordinator
	own := c != nil && c.DryRun == r.DryRun && c.ReviveRevokedRights == r.ReviveRevokedRights && c.Source == r.Source && slices.Equal(c.Lost, lost)
	if c == nil || wait.IsClosed(c.done) && (!own || time.Since(c.ended) > pollTimeout) {
		c = &coordinator{Manager: m, RecoverCluster: *r, patience: checkTimeout, done: make(chan struct{})}
		c.Lost = lost
		c.step.Store(new("checking the brokers"))
		m.coordinator, own = c, true
		m.coordinators <- c // Run has taken the previous one.
	}
	m.mu.Unlock()
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(pollTimeout):
	case <-c.done:
	}
	if !own || !wait.IsClosed(c.done) {
		return &wire.RecoverClusterOK{Step: *c.step.Load()}, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.coordinator == c {
		m.coordinator = nil
	}
	return &c.result, c.err
}

// coordinate runs the recoveries of RecoverMajority, one at a time.
func (m *Manager) coordinate(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case c := <-m.coordinators:
			c.err = c.run(ctx)
			c.result.Done, c.ended = true, time.Now()
			close(c.done)
		}
	}
}

func (c *coordinator) run(ctx context.Context) error {
	casualties, err := c.preview(ctx)
	if refusal, ok := errors.AsType[*protocol.Error](err); ok {
		return protocol.Errorf(refusal.Code, "nothing was changed: %s", refusal.Message)
	} else if err != nil {
		return protocol.Errorf(protocol.CodeUnavailable, "nothing was changed: %v", err)
	}
	if c.promotion != nil {
		c.record(casualties...)
		return c.continueFromArchive(ctx)
	}
	if c.DryRun || len(casualties) == 0 && !c.result.Resumed {
		c.record(casualties...)
		return nil
	}
	c.patience = stepTimeout
	for _, step := range []func(context.Context) error{c.recoverMetadata, c.recoverPartitions, c.finish} {
		if err := step(ctx); err != nil {
			return protocol.Errorf(protocol.CodeUnavailable, "the recovery was interrupted while %s, so repeat it: %v", *c.step.Load(), err)
		}
	}
	return nil
}

func (c *coordinator) record(casualties ...casualty) {
	for _, k := range casualties {
		c.result.Partitions = append(c.result.Partitions, wire.RecoveredPartition{
			Topic: k.TP.Topic, Name: k.topic, Partition: k.TP.Partition, Broker: k.Broker, Empty: k.Empty,
			Next: k.best.Next, LastAppendMillis: uint64(k.best.LastAppendMs),
		})
		if !c.DryRun && c.promotion == nil {
			c.cfg.Log.Warn("recovering a lost majority; acknowledged changes may be lost", "shard", k.shard, "topic", k.topic,
				"partition", k.TP.Partition, "source", uint64(k.Broker), "empty", k.Empty, "from_offset", k.best.Next)
		}
	}
}

// preview checks that the recovery may begin, and returns what it would recover.
func (c *coordinator) preview(ctx context.Context) (casualties []casualty, err error) {
	if err := c.checkBrokers(ctx, slices.Sorted(maps.Keys(c.parts.Dir.Identity().Peers))); err != nil {
		return nil, err
	}
	found, err := c.census(ctx, order{})
	if err != nil {
		return nil, err
	}
	metadata, lost := found.metadata()
	surviving, err := c.metadataOf(ctx, metadata.Broker)
	if err != nil {
		return nil, err
	}
	im := surviving.Image()
	for _, b := range c.Lost {
		if _, known := im.Broker(b); !known && !im.Retired(b) && !slices.Contains(c.parts.Dir.PeerIDs(), b) {
			return nil, protocol.Errorf(protocol.CodeNotFound, "there is no broker %d", b)
		}
	}
	if site := im.Timeline.SealedFor; site != "" { // That site may already have taken over.
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the cluster is switching to site %s: wait until that is called off, "+
			"or finish it with `trunkline archive promote --force` if the metadata has no leader", site)
	}
	c.result.Resumed = found.begun
	if casualties, _ = found.partitions(im); lost {
		casualties = slices.Insert(casualties, 0, metadata)
		if err := c.readArchive(ctx, metadata.best); err != nil {
			return nil, err
		}
		c.revocations(surviving)
	}
	return casualties, c.chooseSource(ctx, found, casualties)
}

// checkBrokers checks that every member either answers, or is named as lost and answers no survivor.
func (c *coordinator) checkBrokers(ctx context.Context, members []protocol.BrokerID) error {
	c.survivors = slices.DeleteFunc(members, func(b protocol.BrokerID) bool { return slices.Contains(c.Lost, b) })
	if len(c.survivors) == 0 || c.survivors[0] != c.cfg.Self { // Two coordinators could choose different sources.
		return protocol.Errorf(protocol.CodeInvalidRequest, "broker %d is not the first of the surviving brokers %v", c.cfg.Self, c.survivors)
	}
	reports, err := c.sendAll(ctx, order{Probe: true})
	for i, r := range reports {
		if len(r.Reachable) > 0 {
			return protocol.Errorf(protocol.CodeInvalidRequest, "broker %d is not lost: it answers broker %d", r.Reachable[0], c.survivors[i])
		}
		for _, b := range r.Members {
			if !slices.Contains(c.survivors, b) && !slices.Contains(c.Lost, b) {
				return fmt.Errorf("the survivors do not agree yet on whether broker %d is a member: try again", b)
			}
		}
	}
	if err != nil {
		return fmt.Errorf("every broker must either run or be named as lost, but %w", err)
	}
	return nil
}

// metadataOf returns the metadata that a broker's whole log yields, or the local one if that is too large to be sent.
func (c *coordinator) metadataOf(ctx context.Context, b protocol.BrokerID) (*meta.Machine, error) {
	if b == 0 {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "no surviving broker has a copy of the metadata")
	}
	r, err := c.send(ctx, b, order{Preview: true})
	if err != nil || r.Metadata == nil {
		return c.parts.Meta.Machine(), err
	}
	machine := meta.NewMachine()
	return machine, machine.RecoverFromSnapshot(bytes.NewReader(r.Metadata), nil, nil)
}

// recoverMetadata shuts the lost brokers out, and makes sure that the metadata can have a leader.
func (c *coordinator) recoverMetadata(ctx context.Context) error {
	c.step.Store(new("recovering the metadata"))
	if _, err := c.sendAll(ctx, order{Refuse: true}); err != nil {
		return err
	}
	found, err := c.census(ctx, order{})
	if err != nil {
		return err
	}
	if k, lost := found.metadata(); lost {
		surviving, err := c.metadataOf(ctx, k.Broker)
		if err != nil {
			return err
		}
		im, top := surviving.Image(), found.highest()
		partitions, _ := found.partitions(im)
		c.record(k)
		o := k.restart(c.timeline(im, &top, partitions), &top)
		o.Revocations = c.revocations(surviving)
		if _, err := c.send(ctx, k.Broker, order{Force: o}); err != nil {
			return err
		}
	}
	return c.commit(ctx, meta.Recovery{})
}

// timeline returns the timeline in which the casualties continue. Its generation is new, even if the metadata has
// forgotten one that a partition knows.
func (c *coordinator) timeline(im *meta.Image, top *survivingCopy, casualties []casualty) meta.Timeline {
	t, now := im.Timeline, c.parts.Now()
	if c.generation == 0 {
		c.generation = max(t.Generation, top.Generation) + 1
	}
	t.Generation, t.TimeMs = max(t.Generation, c.generation), now.UnixMilli()
	t.LostSinceMs = now.Add(-slices.Max(xslices.Map(c.Lost, c.parts.DeadFor))).UnixMilli()
	// A source may have been down or cut off before the loss. Its newest record shows until when it kept up.
	newest := map[protocol.BrokerID]int64{}
	for _, k := range casualties {
		if ms := k.best.LastAppendMs; ms > newest[k.Broker] {
			newest[k.Broker] = ms
		}
	}
	for _, ms := range newest {
		t.LostSinceMs = min(t.LostSinceMs, ms)
	}
	return t
}

// recoverPartitions returns once it finds nothing to recover.
func (c *coordinator) recoverPartitions(ctx context.Context) error {
	for range maxRounds {
		c.step.Store(new("examining the partitions"))
		before := c.parts.Meta.Image()
		members := xslices.Map(before.Brokers(), func(b meta.Broker) protocol.BrokerID { return b.ID })
		c.survivors = slices.DeleteFunc(members, func(b protocol.BrokerID) bool { return slices.Contains(c.Lost, b) })
		found, err := c.census(ctx, order{Sync: true, Refuse: true})
		if err == nil {
			_, err = c.send(ctx, c.cfg.Self, order{Sync: true})
		}
		if err != nil {
			return err
		}
		im := c.parts.Meta.Image()
		casualties, strays := found.partitions(im)
		if len(casualties)+len(strays) == 0 {
			return nil
		}
		casualties = slices.DeleteFunc(casualties, func(k casualty) bool { // The census may be older than its placement.
			was, existed := before.Partition(k.TP)
			is, _ := im.Partition(k.TP)
			return !existed || !slices.Equal(was.Replicas, is.Replicas) || was.Move != is.Move
		})
		if len(casualties) > 0 {
			err = c.restartAll(ctx, found, casualties)
		} else if _, err = c.sendAll(ctx, order{Evict: strays[:min(len(strays), meta.MaxMoves)]}); err == nil {
			wait.For(ctx, maxPause)
		}
		if err != nil {
			return err
		}
	}
	return errors.New("the partitions keep changing")
}

// restartAll places each casualty on its source alone, and then forces Raft to follow.
func (c *coordinator) restartAll(ctx context.Context, found *census, casualties []casualty) error {
	for _, k := range casualties {
		for _, damaged := range xslices.Filter(found.copies[k.shard], func(k survivingCopy) bool { return k.Damaged }) {
			if _, err := c.send(ctx, damaged.Broker, order{Discard: &placed{Shard: k.shard, Local: controller.Local{TP: k.TP}}}); err != nil {
				return err
			}
		}
	}
	top := found.highest()
	t := c.timeline(c.parts.Meta.Image(), &top, casualties)
	c.record(casualties...)
	for some := range slices.Chunk(xslices.Map(casualties, func(k casualty) meta.Source { return k.Source }), meta.MaxSources) {
		if err := c.commit(ctx, meta.Recovery{Generation: t.Generation, TimeMs: t.TimeMs, LostSinceMs: t.LostSinceMs, Sources: some}); err != nil {
			return err
		}
	}
	// Transaction coordinators must know the new generation before a partition that has lost their records serves.
	if _, err := c.sendAll(ctx, order{Sync: true}); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(parallelOrders)
	for i, k := range casualties {
		if p, exists := c.parts.Meta.Image().Partition(k.TP); exists && ctx.Err() == nil {
			c.step.Store(new(fmt.Sprintf("recovering partition %d of %d", i+1, len(casualties))))
			o := k.restart(t, &top)
			o.Replica = p.Replicas[0].ReplicaID
			g.Go(func() error { _, err := c.send(ctx, k.Broker, order{Sync: true, Force: o}); return err })
		}
	}
	return g.Wait()
}

func (c *coordinator) finish(ctx context.Context) error {
	c.step.Store(new("decommissioning the lost brokers"))
	return c.commit(ctx, meta.Recovery{Finish: true})
}

func (c *coordinator) commit(ctx context.Context, step meta.Recovery) error {
	ctx, cancel := context.WithTimeout(ctx, c.patience)
	defer cancel()
	if err := c.parts.Meta.Sync(ctx); err != nil {
		return err
	}
	step.Lost = c.Lost
	return c.parts.Meta.Recover(ctx, step)
}

func (c *coordinator) census(ctx context.Context, o order) (*census, error) {
	o.List = true
	reports, err := c.sendAll(ctx, o)
	found := &census{lost: c.Lost, survivors: c.survivors, copies: map[uint64][]survivingCopy{}}
	for _, r := range reports {
		found.begun = found.begun || r.Begun
		for _, k := range r.Copies {
			found.copies[k.Shard] = append(found.copies[k.Shard], k)
		}
	}
	return found, err
}

// sendAll returns the reports of the survivors, in their order.
func (c *coordinator) sendAll(ctx context.Context, o order) ([]report, error) {
	reports := make([]report, len(c.survivors))
	var g errgroup.Group
	for i, b := range c.survivors {
		g.Go(func() (err error) { reports[i], err = c.send(ctx, b, o); return err })
	}
	return reports, g.Wait()
}

// send repeats an order until it succeeds, or the coordinator runs out of patience.
func (c *coordinator) send(ctx context.Context, to protocol.BrokerID, o order) (r report, err error) {
	o.Lost = c.Lost
	for began := time.Now(); ; {
		var a answer
		if to == c.cfg.Self {
			attempt, cancel := context.WithTimeout(ctx, answerTimeout)
			a.Report, err = c.execute(attempt, &o)
			cancel()
		} else {
			a, err = c.ask(ctx, to, request{Order: &o})
		}
		if err == nil {
			return a.Report, nil
		}
		if time.Since(began) >= c.patience || !wait.For(ctx, roundEvery) {
			return r, fmt.Errorf("the request to broker %d failed: %w", to, err)
		}
	}
}
