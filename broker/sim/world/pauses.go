package world

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/internal/injected"
)

func init() { injected.OnPause(awaitResumption) }

// pausedProcesses maps each paused *process to a channel that is closed when it resumes or is killed.
var pausedProcesses sync.Map

// awaitResumption blocks a goroutine of a paused process; see injected.MayPause.
func awaitResumption(cancelled <-chan struct{}) {
	for p, resumed := range pausedProcesses.Range {
		if p.(*process).ownsGoroutine() {
			select {
			case <-resumed.(chan struct{}):
				// The timers that have become due fire in any order, before or after the sockets resume.
				time.Sleep(rand.N(time.Millisecond << rand.N(4)))
			case <-cancelled:
			}
			return
		}
	}
}

// pauseBrokers makes brokers stand still, as SIGSTOP or the migration of a virtual machine does.
func (c *call) pauseBrokers() error {
	targets, fault := c.targets("broker"), model.Event{Kind: model.Fault}
	if len(targets) == len(c.liveNodes()) {
		fault.Target = model.Standstill
	}
	defer c.end(c.begin(fault), 0)
	var all sync.WaitGroup
	for _, n := range targets {
		all.Go(func() { c.pauseProcess(n.process.Load()) })
	}
	all.Wait()
	return nil
}

func (c *call) pauseProcess(p *process) {
	if p == nil {
		return
	}
	resumed := make(chan struct{})
	if _, already := pausedProcesses.LoadOrStore(p, resumed); already {
		return
	}
	defer close(resumed)
	defer pausedProcesses.Delete(p)
	p.resumesAt.Store(int64(c.now() + c.Duration("for")))
	p.sockets.Pause(c.Duration("for"))
	await(p.ended, c.Duration("for"))
}

// serves reports whether a broker is ready, and can know that. A paused one answers nobody, and afterwards needs a moment
// to miss its peers.
func (w *world) serves(n *node) bool {
	const failureDetection = 500 * time.Millisecond
	p := n.process.Load()
	return n.ready() && p != nil && w.now() > time.Duration(p.resumesAt.Load())+failureDetection
}

// pauseApp makes an application stand still, possibly beyond its leases.
func (c *call) pauseApp() error {
	defer c.end(c.begin(model.Event{Kind: model.Fault, Target: c.record.App, OfApp: true}), 0)
	c.pauseProcess(c.app.process)
	return nil
}
