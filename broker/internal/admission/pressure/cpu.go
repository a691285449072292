// Package pressure measures the resources that a broker can run out of: processor time, disk space and memory.
//
// It only observes. The broker decides how to react, by refusing publishes, giving up leaderships or stopping.
package pressure

import (
	"context"
	"log/slog"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/wait"
)

const (
	sampleSleep  = 20 * time.Millisecond
	sampleWindow = time.Second
	// A process is starved after it has overslept more than starvedAbove of starvedWindows consecutive windows. It
	// recovers after recoveryWindows consecutive windows below starvedBelow. On a machine that is merely saturated the
	// ratio is 0.02 to 0.16; with a tenth of a processor it is 0.84 to 0.96.
	starvedAbove, starvedBelow      = 0.7, 0.4
	starvedWindows, recoveryWindows = 2, 10
	// A process that got enoughProcessors is busy, not starved. A container with half a processor spends its quota at
	// the start of each period and then pauses, however much it gets done. Moving its leaderships would only make the
	// next broker as busy.
	enoughProcessors = 0.3
	// The processors are saturated if the process oversleeps more than saturatedAbove, or uses saturatedUse of them.
	saturatedAbove, saturatedUse = 0.06, 0.8
	// They are in demand for demandMemory after demandSleeps in which it overslept as much, or used as much.
	demandSleeps = 5
	demandMemory = 500 * time.Millisecond
	// A process that uses less than idleUse of one processor, and does not wait for it, takes one long sleep instead of
	// demandSleeps short ones. The short ones would be most of what it does.
	idleUse = 0.02
)

// CPU detects that the process does not run when it could. A leader that gets a tenth of a processor still answers
// pings, and so would remain the leader while publishers wait for seconds. The zero value is ready to use.
type CPU struct {
	// ProcessorTime, if set before Run, replaces the kernel's count of the time that the process has used.
	ProcessorTime func() time.Duration

	starved, busy, saturated atomic.Bool
	demanded                 atomic.Pointer[time.Time] // when the processors were last found in demand
	idle                     bool                      // belongs to Run
}

// InDemand reports whether the process has just used most of its processors, or has waited for them. It reacts ten times
// as fast as Saturated.
func (c *CPU) InDemand() bool {
	at := c.demanded.Load()
	return at != nil && time.Since(*at) < demandMemory
}

// available returns how many processors the process can use.
func available() float64 { return float64(min(runtime.GOMAXPROCS(0), runtime.NumCPU())) }

// Starved reports whether the process has been getting too little processor time to lead partitions.
func (c *CPU) Starved() bool { return c.starved.Load() }

// Busy reports whether the process had to wait for processors in the last second.
func (c *CPU) Busy() bool { return c.busy.Load() }

// Saturated reports whether the processors had little time to spare in the last second.
func (c *CPU) Saturated() bool { return c.saturated.Load() }

// Run measures until ctx is done. It sleeps repeatedly for a short time: whatever a sleep takes beyond that is time in
// which the process could not run. A single pause, however long, spans one window and does not count as starvation.
func (c *CPU) Run(ctx context.Context, log *slog.Logger, reg prometheus.Registerer) {
	gauge := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "trunkline_processor_overslept_ratio", Help: "Share of the last second in which this broker could not run though it wanted to.",
	})
	reg.MustRegister(gauge)
	var s starvation
	for ctx.Err() == nil {
		began, used := time.Now(), c.processorTime()
		overslept := c.measureOversleep(ctx)
		gauge.Set(overslept)
		c.busy.Store(overslept > starvedBelow)
		processors := float64(c.processorTime()-used) / float64(time.Since(began))
		c.saturated.Store(overslept > saturatedAbove || processors > saturatedUse*available())
		if !s.observe(overslept, processors) {
			continue
		}
		c.starved.Store(s.starved)
		if s.starved {
			log.Warn("this broker is starved of CPU; other brokers take over its leaderships", "overslept", overslept)
		} else {
			log.Info("this broker is no longer starved of CPU", "overslept", overslept)
		}
	}
}

// measureOversleep sleeps through one window and returns the share of it that exceeded the requested sleeps.
func (c *CPU) measureOversleep(ctx context.Context) float64 {
	began, requested := time.Now(), time.Duration(0)
	for time.Since(began) < sampleWindow {
		from, used := time.Now(), c.processorTime()
		sleeps, each := demandSleeps, sampleSleep
		if c.idle {
			sleeps, each = 1, wait.Aligned(demandSleeps*sampleSleep)
		}
		for range sleeps {
			if !wait.For(ctx, each) {
				return 0
			}
		}
		asked := time.Duration(sleeps) * each
		requested += asked
		took := time.Since(from)
		span := float64(max(took, demandSleeps*sampleSleep)) // an aligned sleep can be too short to judge by itself
		overslept, processors := float64(took-asked)/span, float64(c.processorTime()-used)/span
		if overslept > saturatedAbove || processors > saturatedUse*available() {
			c.demanded.Store(new(time.Now()))
		}
		c.idle = processors < idleUse && !c.InDemand()
	}
	return 1 - float64(requested)/float64(time.Since(began))
}

// processorTime returns the processor time that this process has used.
func (c *CPU) processorTime() time.Duration {
	if c.ProcessorTime != nil {
		return c.ProcessorTime()
	}
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// starvation applies hysteresis to the measured windows.
type starvation struct {
	starved bool
	streak  int // consecutive windows that contradict starved
}

// observe records a window and the number of processors used in it, and reports whether starved changed.
func (s *starvation) observe(overslept, processors float64) bool {
	contradicts, needed := overslept > starvedAbove && processors < enoughProcessors, starvedWindows
	if s.starved {
		contradicts, needed = overslept < starvedBelow || processors >= enoughProcessors, recoveryWindows
	}
	if !contradicts {
		s.streak = 0
		return false
	}
	if s.streak++; s.streak < needed {
		return false
	}
	s.starved, s.streak = !s.starved, 0
	return true
}
