package world

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/wait"
)

// useSeeds gives a broker the configuration that all brokers share, in which the seeds are the first three members.
func (w *world) useSeeds(cfg *broker.Config, n *node) {
	at := func(port uint16) string { return netip.AddrPortFrom(n.addr, port).String() }
	cfg.Members, cfg.Join, cfg.Advertise = nil, nil, n.addr.String()
	cfg.Listen, cfg.RaftListen, cfg.AdminListen = at(clientPort), at(n.raftPort()), at(adminPort)
	cfg.Seeds = w.endpointsOf(n.site, raftPort)
	cfg.Seeds = cfg.Seeds[:min(len(cfg.Seeds), 3)]
	for _, other := range w.nodesOf(n.site) {
		// A broker that has moved asks for the address of a running member, even if that is not ready yet.
		p := other.process.Load()
		isJoining := p != nil && p.broker.Load() != nil && !locked(w, func() bool { return other.joined })
		if n.moves.Load() > 0 && isJoining {
			cfg.Seeds = append(cfg.Seeds, other.endpoint(raftPort))
		}
	}
	if n.seeds != nil {
		cfg.Seeds = n.seeds
	}
}

// wipe destroys a broker's disk, and starts the broker with an empty one. Other faults continue meanwhile, but only
// one disk is lost at a time, and never one with an only copy. The model therefore accepts no loss of data.
func (c *call) wipe() error {
	return c.exclusively("wipe", func() error {
		n := c.targets("broker")[0]
		hasSeeds := c.config.Has("seeds") || len(n.site.founders) > 1 // Several members act as seeds.
		if !hasSeeds || !c.redundant(2) || !locked(c.world, func() bool {
			n.wiped = n.joined && !n.retired && !slices.ContainsFunc(c.nodes, func(n *node) bool { return n.leaving })
			return n.wiped
		}) {
			return errNothingToDo
		}
		defer c.update(func() { n.wiped = false })
		p, down := n.process.Load(), c.begin(model.Event{Kind: model.Down})
		c.gather(p)
		c.keepOff(n, c.Duration("for"))
		c.kill(n, p, (*storefs.Mem).Clone)
		former := &node{site: n.site, id: n.id, addr: brokerAddr(100 + n.id)}
		c.update(func() { former.disk, n.disk = n.disk, c.image.Clone() })
		time.Sleep(c.Duration("for"))
		c.end(down, 0)
		err := c.eventually("the empty broker is admitted", func() bool {
			next := n.process.Load()
			return next != p && n.runsAs(false)
		})
		if err == nil && c.Has("disk-returns") {
			err = c.runFormer(former)
		}
		if err != nil {
			return err
		}
		return c.eventually("the empty broker has caught up", func() bool {
			ctx, cancel := context.WithTimeout(c.ctx, time.Second)
			defer cancel()
			b := n.process.Load().broker.Load()
			return b != nil && n.ready() && b.CaughtUp(ctx) == nil
		})
	})
}

// redundant reports whether the metadata has at least three voters, and each partition a number of replicas.
func (c *call) redundant(replicas int) bool {
	ctx, cancel := context.WithTimeout(c.ctx, 10*time.Second)
	defer cancel()
	s, err := health.Read(ctx, c.operator.Admin())
	ok := err == nil && len(c.liveNodes()) >= 3
	if !ok {
		return false
	}
	answered := false // If no broker has, nothing is known about the voters.
	for _, b := range s.Brokers {
		ok, answered = ok && (b.Err != nil || len(b.MetadataVoters) >= 3), answered || b.Err == nil
	}
	for _, t := range s.Topics {
		for _, p := range t.Partitions {
			ok = ok && min(t.Replicas, len(p.Replicas)) >= replicas
		}
	}
	return ok && answered
}

// runFormer starts a replaced disk in another machine, which its successor's faults do not affect, until it exits.
func (c *call) runFormer(n *node) error {
	ctx, stop := context.WithCancel(c.ctx)
	defer stop()
	p := &process{sockets: c.network.Process(n.addr), disk: n.disk, metrics: prometheus.NewRegistry(), stop: stop, ended: make(chan struct{})}
	n.process.Store(p)
	e := c.begin(model.Event{Kind: model.FormerRuns, Target: n.endpoint(raftPort)})
	defer c.end(e, 0)
	c.running.Go(func() {
		c.tracef("the former broker %d exits: %v", n.id, c.runBroker(ctx, n, p))
		c.kill(n, p, (*storefs.Mem).Clone)
	})
	return c.eventually("the replaced broker has exited", func() bool {
		if n.ready() {
			c.update(func() { e.Value++ })
		}
		return wait.IsClosed(p.ended)
	})
}
