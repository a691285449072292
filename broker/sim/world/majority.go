package world

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// loseMajority destroys two brokers, recovers the cluster, and replaces them with empty ones. It begins when all
// replicas have caught up, so that the model can demand everything from before. With three brokers, the survivor may
// first be cut off, and then lacks what the others acknowledge meanwhile.
func (c *call) loseMajority() error {
	if !c.config.Has("seeds") || len(c.sites) > 1 || locked(c.world, func() bool { busy := c.promoting; c.promoting = true; return busy }) {
		return errNothingToDo
	}
	defer c.update(func() { c.promoting = false })
	calm := func() bool { return c.history.Calm(model.Span{From: c.now(), To: c.now()}) }
	if !within(func() bool { return c.memberChanges.Load() == 0 && locked(c.world, calm) }) || !c.redundant(3) {
		return errNothingToDo
	}
	live, r := c.liveNodes(), &model.Restore{Target: c.now(), Cut: c.now(), Began: model.Never, Fenced: model.Never}
	if !c.caughtUp(live...) || !locked(c.world, calm) {
		return errNothingToDo
	}
	first := slices.Index(live, c.targets("broker")[0])
	survivor, lost := live[first], []*node{live[(first+1)%len(live)], live[(first+2)%len(live)]}
	down := c.begin(model.Event{Kind: model.Down})
	c.update(func() { c.history.Restores, c.history.ShrunkTo = append(c.history.Restores, r), 1 })
	heal := func() {}
	if c.Has("lag") && len(live) == 3 {
		heal = c.links.unplug(survivor.addr)
		time.Sleep(c.Duration("lag"))
	}
	former, replace := c.destroy(lost)
	heal()
	c.update(func() { r.Began, r.Fenced = c.now(), c.now() })
	time.Sleep(c.Duration("for"))
	err := c.recoverWithout(lost, survivor, r)
	replace()
	if c.end(down, 0); err != nil {
		return err
	}
	if c.Has("new-topic") {
		defer c.createOnReplacements(survivor)()
	}
	err = c.eventually("the cluster has its replicas again", func() bool { return c.caughtUp(lost...) && c.redundant(1) })
	if err == nil && c.Has("disk-returns") {
		err = c.runFormer(former)
	}
	return errors.Join(err, c.liftAgain(r.Cut), c.readRestored(c.operator, r))
}

// createOnReplacements creates a topic at the moment when enough brokers have been admitted, which is before they know
// what they inherit. It gives up after a few seconds, because other steps may have drained or stopped a broker.
func (c *call) createOnReplacements(survivor *node) (remove func()) {
	const name = "early"
	defer c.links.add(func(_, to netip.AddrPort) (link simnet.Link) {
		if to == netip.AddrPortFrom(survivor.addr, survivor.raftPort()) { // Without a delay, a broker joins and asks in one instant.
			link.Delay = 2 * time.Millisecond
		}
		return link
	})()
	ctx, cancel := context.WithTimeout(c.ctx, 3*time.Second)
	defer cancel()
	err := wait.Until(ctx, time.Millisecond, func() error {
		_, err := c.operator.Admin().CreateTopic(ctx, name, client.TopicSpec{Partitions: 1, Replicas: 3})
		return err
	})
	c.tracef("creating a topic on the replacements returns %v", err)
	return func() { _ = c.deleteTopic(c.ctx, c.operator.Admin(), name) } // The end of the run deletes what is left.
}

func (c *call) caughtUp(nodes ...*node) bool {
	ctx, cancel := context.WithTimeout(c.ctx, time.Second)
	defer cancel()
	return !slices.ContainsFunc(nodes, func(n *node) bool {
		b := n.process.Load().broker.Load()
		return b == nil || !n.ready() || b.CaughtUp(ctx) != nil
	})
}

// destroy gives machines empty disks, and keeps them off the network until replace is called. former has one of the old disks.
func (c *call) destroy(nodes []*node) (former *node, replace func()) {
	var heals []func()
	for _, n := range nodes {
		c.gather(n.process.Load())
		heals = append(heals, c.links.unplug(n.addr))
		c.keepOff(n, time.Second)
		c.kill(n, n.process.Load(), (*storefs.Mem).Clone)
		former = &node{site: n.site, id: n.id, addr: brokerAddr(100 + n.id)}
		c.update(func() { former.disk, n.disk = n.disk, c.image.Clone() })
	}
	return former, func() {
		for _, heal := range heals {
			heal()
		}
	}
}

// recoverWithout repeats the command until it succeeds, and records the losses that it states. The survivor may crash meanwhile.
func (c *call) recoverWithout(lost []*node, survivor *node, r *model.Restore) (err error) {
	ids := xslices.Map(lost, func(n *node) protocol.BrokerID { return protocol.BrokerID(n.id) })
	var plan *client.ClusterRecovery
	// The archive as a source is a forced promotion, which has steps of its own.
	const source = "survivors"
	for _, dryRun := range []bool{true, false} {
		if !dryRun && c.Has("writes") {
			c.running.Go(func() { c.crashNode(survivor) })
		}
		if !within(func() bool {
			if plan, err = c.operator.Admin().RecoverCluster(c.ctx, ids, client.RecoverOptions{DryRun: dryRun, Source: source}); err != nil {
				c.tracef("the recovery has failed: %v", err)
				time.Sleep(time.Second)
			}
			return err == nil
		}) {
			return errors.Join(errWrong, err)
		}
		c.tracef("the recovery (dry run: %v) reports %+v", dryRun, plan)
		c.update(func() {
			r.InPlace = true
			for _, p := range plan.Partitions {
				r.Stated = append(r.Stated, model.Loss{Topic: p.Topic, Place: model.Place{Partition: int(p.Partition), Offset: int64(p.Next)}})
			}
		})
	}
	return nil
}
