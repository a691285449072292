package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/verify"
)

const (
	gentle      = 200 // clients that connect in a second where connecting is not what is measured
	fleetTopic  = "fleet"
	checkers    = "check"          // the subscription that reads everything in the end
	leaderLimit = 10 * time.Second // to learn who leads every partition
)

// fault does something to the nodes, and returns when all that shall serve do so again.
type fault func(ctx context.Context, p *play) (episode, error)

// episode is when a fault happened.
type episode struct {
	began time.Time
	down  time.Time // no node ran any more; zero: some always did
	over  time.Time // all nodes that shall serve were ready
}

// live lets the connected clients publish, does something to the nodes, and checks every message in the end. Without a fault it only
// waits.
func live(do fault) func(ctx context.Context, p *play) error {
	return func(ctx context.Context, p *play) error {
		topic := driver.Topic{
			Name: fleetTopic, Partitions: p.Partitions, Replicas: min(p.Nodes, 3), Payload: p.Bytes,
			Subscriptions: []string{checkers}, Members: 1,
		}
		if err := p.system.CreateTopic(ctx, topic); err != nil {
			return err
		}
		stop := p.follow(ctx)
		records, err := p.live(ctx, do)
		stop()
		if err != nil {
			return err
		}
		if err := p.crew.dismiss(ctx); err != nil {
			return err
		}
		p.Say("  read and check %d messages", p.Published)
		return p.verify(ctx, records)
	}
}

// live returns the records of all clients, by number, after it has summed them up.
func (p *play) live(ctx context.Context, do fault) ([][]Record, error) {
	if err := p.connect(ctx, time.Duration(p.Clients)*time.Second/gentle, fleetTopic); err != nil {
		return nil, err
	}
	p.costs.begin()
	o := Publish{From: time.Now().Add(barrier), Every: p.Every, Partitions: p.Partitions, Bytes: p.Bytes, Patience: p.Patience}
	if _, err := p.ask(ctx, Order{Publish: &o}, 0); err != nil {
		return nil, err
	}
	sleepUntil(ctx, o.From.Add(p.Warmup+p.Quiet))
	e := episode{over: time.Now()}
	if do != nil {
		var err error
		if e, err = do(ctx, p); err != nil {
			return nil, err
		}
	}
	sleepUntil(ctx, e.over.Add(p.Duration))
	reports, err := p.ask(ctx, Order{Stop: true}, p.Patience)
	if err != nil {
		return nil, err
	}
	p.settle()
	var records [][]Record
	for _, r := range reports {
		records = append(records, r.Published...)
	}
	p.sumUp(records, o.From, e)
	return records, nil
}

// sumUp makes the figures of a life from all records, by client.
func (p *play) sumUp(records [][]Record, from time.Time, e episode) {
	var all, quiet, longest, back []time.Duration
	for _, client := range records {
		worst, first := time.Duration(-1), time.Duration(-1)
		for _, r := range client {
			acked, answered := r.Outcome == verify.Acked, from.Add(r.Due+r.Wait)
			if acked {
				p.Published++
			} else {
				p.Failed++
			}
			warm := r.Due >= p.Warmup
			if warm {
				all = append(all, r.Wait)
			}
			if e.began.IsZero() || answered.Before(e.began) {
				if warm {
					quiet = append(quiet, r.Wait)
				}
				continue
			}
			worst = max(worst, r.Wait)
			if acked && first < 0 && !answered.Before(e.down) {
				first = max(answered.Sub(e.over), 0)
			}
		}
		if worst >= 0 {
			longest = append(longest, worst)
		}
		if first >= 0 {
			back = append(back, first)
		}
	}
	p.Publish = spread(all)
	if e.began.IsZero() {
		return
	}
	p.Before, p.Longest, p.Silent = spread(quiet), spread(longest), p.Came-len(back)
	if !e.down.IsZero() {
		p.Back = spread(back)
	}
}

// leader returns the node that leads most partitions. On a busy cluster it takes some asking until all leaders are known.
func (p *play) leader(ctx context.Context, ask func(context.Context) ([]int, error)) (int, error) {
	for end := time.Now().Add(leaderLimit); ; {
		leaders, err := ask(ctx)
		led := make([]int, p.Nodes+1)
		for _, id := range leaders {
			led[id]++
		}
		late := time.Now().After(end)
		if most := slices.Max(led[1:]); err == nil && (led[0] == 0 || late && most > 0) {
			p.Led = most
			return 1 + slices.Index(led[1:], most), nil
		}
		if late || !sleepUntil(ctx, time.Now().Add(100*time.Millisecond)) {
			return 0, fmt.Errorf("nobody says who leads: %w", errors.Join(err, ctx.Err()))
		}
	}
}

func (p *play) fleetLeaders(ctx context.Context) ([]int, error) {
	return p.system.Leaders(ctx, fleetTopic)
}

func kill(ctx context.Context, p *play) (episode, error) {
	node, err := p.leader(ctx, p.fleetLeaders)
	if err != nil {
		return episode{}, err
	}
	p.Say("  broker %d is killed", node)
	p.costs.look()
	now := time.Now()
	return episode{began: now, over: now}, p.system.Kill(ctx, node)
}

func hang(ctx context.Context, p *play) (episode, error) {
	node, err := p.leader(ctx, p.fleetLeaders)
	if err != nil {
		return episode{}, err
	}
	p.Say("  broker %d hangs for %v", node, p.Hang)
	e := episode{began: time.Now()}
	if err := p.system.Pause(ctx, node); err != nil {
		return e, err
	}
	sleepUntil(ctx, e.began.Add(p.Hang))
	e.over = time.Now()
	return e, p.system.Resume(ctx, node)
}

func restart(ctx context.Context, p *play) (episode, error) {
	p.Say("  all brokers are killed and started")
	p.costs.look()
	e := episode{began: time.Now()}
	if err := p.each(func(node int) error { return p.system.Kill(ctx, node) }); err != nil {
		return e, err
	}
	e.down = time.Now()
	if err := p.each(func(node int) error { return p.system.Start(ctx, node) }); err != nil {
		return e, err
	}
	e.over = time.Now()
	p.Say("  all brokers are ready after %v", e.over.Sub(e.down).Round(time.Millisecond))
	return e, nil
}

// each does something to all nodes at the same time: one alone would wait for a majority.
func (p *play) each(do func(node int) error) error {
	var all errgroup.Group
	for _, n := range p.system.Nodes() {
		all.Go(func() error { return do(n.ID) })
	}
	return all.Wait()
}

func roll(ctx context.Context, p *play) (episode, error) {
	e := episode{began: time.Now()}
	for _, n := range p.system.Nodes() {
		p.Say("  broker %d is stopped and started", n.ID)
		p.costs.look()
		if err := errors.Join(p.system.Stop(ctx, n.ID), p.system.Start(ctx, n.ID)); err != nil {
			return e, err
		}
	}
	e.over = time.Now()
	return e, nil
}
