package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/bench/outage"
	"github.com/trunkline/trunkline/bench/pause"
	"github.com/trunkline/trunkline/bench/results"
	"github.com/trunkline/trunkline/bench/workload"
)

// Bounds of faults.
const (
	leadersMax = 10 * time.Second // for asking who leads
	hitMax     = 30 * time.Second // until a node is gone
	returnMax  = 60 * time.Second // until it is healthy again
	returnSeen = time.Second      // at least, between the last return and the end of the measured part
)

// strike is one fault that was made.
type strike struct {
	kind     workload.FaultKind
	node     int
	led      []int32 // partitions of all topics
	at, back time.Duration
}

// makeFaults follows the schedule. A node that does not come back ends it, and the run has failed.
func (r *run) makeFaults(ctx context.Context, from time.Duration) error {
	var s strike // the current one
	var steps []outage.Step
	for _, f := range r.w.Faults {
		step := r.faultStep(f, &s)
		step.At = r.start.Add(from + f.At)
		for range max(f.Repeat, 1) {
			steps = append(steps, step)
			step.Wait = f.Every
		}
	}
	_, err := outage.Run(ctx, steps...)
	if lost, ok := errors.AsType[*outage.RestoreError](err); ok {
		r.notes.fail("node %d did not come back after %s: %v", s.node, s.kind, lost.Err)
	} else if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%s node %d: %w", s.kind, s.node, err)
	}
	return nil
}

// faultStep describes one occurrence of a fault, which fills in s as it proceeds.
func (r *run) faultStep(f workload.Fault, s *strike) outage.Step {
	hit, restore := r.sys.Pause, r.sys.Resume
	switch f.Kind {
	case workload.Kill:
		hit, restore = r.sys.Kill, r.sys.Start
	case workload.Restart:
		hit, restore = r.sys.Stop, r.sys.Start
	}
	return outage.Step{
		Aim: func(ctx context.Context) ([]int, error) {
			leaders := r.leaders(ctx)
			s.kind, s.node = f.Kind, cmp.Or(f.Node, leaders.Busiest(), 1)
			s.led = leaders.LedBy(s.node)
			r.costs.sample()
			return []int{s.node}, nil
		},
		Hit: outage.Each(hit).Within(hitMax), Hold: f.Hold,
		Restore: outage.Each(restore).Within(returnMax), AlwaysRestore: true,
		Done: func(_ context.Context, t outage.Times) error {
			s.at, s.back = t.Began.Sub(r.start), t.Healthy.Sub(r.start)
			r.faults = append(r.faults, *s)
			away := (s.back - s.at).Round(time.Millisecond)
			r.opts.Log("%s node %d, which led %d partitions; back after %v", s.kind, s.node, len(s.led), away)
			return nil
		},
	}
}

// leaders returns the leaders of the partitions of all topics, as far as the system knows them.
func (r *run) leaders(ctx context.Context) outage.Leaders {
	ctx, cancel := context.WithTimeout(ctx, leadersMax)
	defer cancel()
	all := make(outage.Leaders, len(r.topics)*r.w.PartitionsPerTopic)
	for t, topic := range r.topics {
		leaders, err := r.sys.Leaders(ctx, topic)
		r.note(err, "leaders of topic "+topic)
		copy(all[r.partition(t, 0):], leaders)
	}
	return all
}

// measured returns the faults with their pauses, as seen at the end of the run. Where it is not known what the victim led,
// the pauses are those of any partition.
func (r *run) measured() []results.Fault {
	from, end := time.Duration(r.meter.window.from.Load()), time.Duration(r.meter.window.to.Load())
	now := time.Now()
	publish := r.pauses.publish.At(now)
	var list []results.Fault
	for i, s := range r.faults {
		next := end
		if i+1 < len(r.faults) {
			next = r.faults[i+1].at
		}
		hit := s.led
		if len(hit) == 0 {
			hit = publish.Partitions()
		}
		list = append(list, results.Fault{
			Kind: string(s.kind), Node: s.node, At: (s.at - from).Seconds(), Back: (s.back - from).Seconds(), Led: len(s.led),
			PublishPause:  pause.Millis(publish.Longest(hit, r.start.Add(s.at), r.start.Add(s.back))),
			DeliveryPause: pause.Millis(r.pauses.delivering(hit, r.start.Add(s.at), r.start.Add(s.back), now)),
			ReturnPause:   pause.Millis(publish.Within(r.start.Add(s.back), r.start.Add(next))),
		})
	}
	return list
}
