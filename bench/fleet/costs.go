package fleet

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/vitals"
	"github.com/trunkline/trunkline/internal/background"
)

// costs add up the processor time of nodes and client processes. A node that is killed is looked at just before; what it used after
// the last look is lost. Used by one goroutine.
type costs struct {
	system  driver.System
	clients []int // pids
	used    map[int]time.Duration
	first   map[int]time.Duration // of processes that ran when begin was called
	began   time.Time
}

// begin counts from now on.
func (c *costs) begin() {
	c.used = map[int]time.Duration{}
	c.look()
	c.first, c.began = c.used, time.Now()
	c.used = map[int]time.Duration{}
}

// look notes what each process has used so far.
func (c *costs) look() {
	pids := append([]int(nil), c.clients...)
	for _, n := range c.system.Nodes() {
		if n.PID != 0 {
			pids = append(pids, n.PID)
		}
	}
	for _, pid := range pids {
		if u, err := vitals.Process(pid); err == nil { // else it has just ended
			c.used[pid] = u.CPU
		}
	}
}

// end returns what was used since begin.
func (c *costs) end() (nodes, clients, lasted time.Duration) {
	c.look()
	for pid, used := range c.used {
		nodes += used - c.first[pid]
	}
	for _, pid := range c.clients {
		clients += c.used[pid] - c.first[pid]
	}
	return nodes - clients, clients, time.Since(c.began)
}

// follow looks and says every second how it goes until the returned function is called.
func (p *play) follow(ctx context.Context) (stop func()) {
	return background.Go(ctx, func(ctx context.Context) {
		for begun := time.Now(); sleepUntil(ctx, time.Now().Add(time.Second)); {
			l := p.crew.live()
			p.Say("  %3.0fs  connected %6d of %d   published %8d   failed %d   waiting %d", time.Since(begun).Seconds(), l.Connected, p.Clients,
				l.Published, l.Failed, l.Waiting)
		}
	})
}
