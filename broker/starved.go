package broker

import (
	"context"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/wait"
)

const (
	nap       = 20 * time.Millisecond
	napWindow = time.Second
	// A broker starves that overslept starvedAbove of two windows one after the other, until it overslept less than starvedBelow in each
	// of ten. On a machine that is merely full it is 0.02 to 0.16, with a tenth of a processor 0.84 to 0.96.
	starvedAbove, starvedBelow  = 0.7, 0.4
	starvedWindows, wellWindows = 2, 10
	// enoughProcessors is how many a broker had that is busy and no more: a container with half a processor spends it at the beginning of
	// each period and then pauses, however much it gets done. Its leaderships would only make the next one as busy.
	enoughProcessors = 0.3
)

// watchProcessors finds out whether this broker runs when it could: a leader whose machine, virtual machine or control group gives it a
// tenth of a processor answers pings, and so stays the leader, while publishers wait for seconds. It says so to the others, which
// take its leaderships over and give it no others (package liveness). It goes by short naps: how much longer they took than they
// should is time in which this process could not run, whoever took it. A pause, however long, is one window and no starving.
func (b *Broker) watchProcessors() {
	share := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "trunkline_processor_overslept_ratio", Help: "Share of the last second in which this broker could not run though it wanted to.",
	})
	b.reg.MustRegister(share)
	var h hunger
	for b.ctx.Err() == nil {
		began, used := time.Now(), processorTime()
		lost := oversleep(b.ctx)
		share.Set(lost)
		b.busy.Store(lost > starvedBelow)
		if had := float64(processorTime()-used) / float64(time.Since(began)); !h.judge(lost, had) {
			continue
		}
		b.starved.Store(h.starved)
		if h.starved {
			b.log.Warn("this broker is starved of CPU; other brokers take over its leaderships", "overslept", lost)
		} else {
			b.log.Info("this broker is no longer starved of CPU", "overslept", lost)
		}
	}
}

// diskStalls reports whether one write to the Raft log takes so long that this broker should lead nothing. While it has to wait for processors a write
// does too, and says little of the disk.
func (b *Broker) diskStalls() bool {
	most := stalledDisk
	if b.busy.Load() {
		most *= 3
	}
	return b.node.StalledFor() > most
}

// oversleep naps for a window and returns which share of it was longer than the naps.
func oversleep(ctx context.Context) float64 {
	began, naps := time.Now(), time.Duration(0)
	for time.Since(began) < napWindow {
		if !wait.For(ctx, nap) {
			return 0
		}
		naps += nap
	}
	return 1 - float64(naps)/float64(time.Since(began))
}

// processorTime is how long this process has run on processors.
func processorTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// hunger is the judgement over windows.
type hunger struct {
	starved bool
	against int // windows in a row that speak against starved
}

// judge takes in a window, and how many processors the broker had in it, and reports whether starved changed.
func (h *hunger) judge(lost, had float64) bool {
	against, enough := lost > starvedAbove && had < enoughProcessors, starvedWindows
	if h.starved {
		against, enough = lost < starvedBelow || had >= enoughProcessors, wellWindows
	}
	if !against {
		h.against = 0
		return false
	}
	if h.against++; h.against < enough {
		return false
	}
	h.starved, h.against = !h.starved, 0
	return true
}
