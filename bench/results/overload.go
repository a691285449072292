package results

import "fmt"

// classesShown is the number of classes that have figures, which is the most that a workload may have.
const classesShown = 8

// Overload is what a workload with priority classes adds to a run. Run.Maximum is the capacity.
type Overload struct {
	Goodput     float64 `json:"goodput"`         // messages acknowledged and delivered during the overload, as a share of the capacity
	BaselineP99 int64   `json:"baseline_p99_us"` // publish latency under the light load before the overload
	// Recovery is the time from the end of the overload until publish latency was back to normal. If Recovered is false, it
	// is the time for which the run waited.
	Recovery  int64   `json:"recovery_us"`
	Recovered bool    `json:"recovered"`
	Classes   []Class `json:"classes"` // the most urgent first
}

// Class is what became of the messages that one priority class was scheduled to send during the overload. Offered is the sum of
// Accepted, Refused and TimedOut. Latencies are those of the accepted messages, from the scheduled send time.
type Class struct {
	Priority   int   `json:"priority"`
	Offered    int64 `json:"offered"`
	Accepted   int64 `json:"accepted"`
	Refused    int64 `json:"refused"`   // definitely not stored, and the application was told so
	TimedOut   int64 `json:"timed_out"` // not taken by the client in time, or without a definite answer
	Lost       int64 `json:"lost"`      // acknowledged at any time of the run, and never delivered
	PublishP50 int64 `json:"publish_p50_us"`
	PublishP99 int64 `json:"publish_p99_us"`
	EndP99     int64 `json:"end_to_end_p99_us"`
}

// overloadFigures are the figures of runs with priority classes.
func overloadFigures() []Figure {
	figure := func(key, name string, unit Unit, better Better, of func(*Run) float64) Figure {
		return one(Figure{Key: key, Name: name, Unit: unit, Better: better}, func(r *Run) (float64, bool) {
			if r.Overload == nil {
				return 0, false
			}
			return of(r), true
		})
	}
	all := []Figure{
		figure("capacity", "capacity", PerSecond, Higher, func(r *Run) float64 { return r.Maximum }),
		figure("goodput", "goodput, of capacity", Share, Higher, func(r *Run) float64 { return r.Overload.Goodput }),
		figure("baseline_p99", "p99 before the overload", Microseconds, Lower, func(r *Run) float64 { return float64(r.Overload.BaselineP99) }),
		figure("recovery", "back to normal after", Microseconds, Lower, func(r *Run) float64 { return float64(r.Overload.Recovery) }),
	}
	all = append(all, one(Figure{Key: "unrecovered", Name: "still not normal after", Unit: Microseconds}, func(r *Run) (float64, bool) {
		if r.Overload == nil || r.Overload.Recovered {
			return 0, false
		}
		return float64(r.Overload.Recovery), true
	}))
	for i := range classesShown {
		all = append(all, classFigures(i)...)
	}
	return all
}

// classFigures are the figures of the class with index i. A class of which nothing was accepted has no latency.
func classFigures(i int) []Figure {
	figure := func(key, name string, unit Unit, better Better, of func(*Class) int64) Figure {
		f := Figure{Key: fmt.Sprintf("class_%d_%s", i+1, key), Name: fmt.Sprintf("class %d %s", i+1, name), Unit: unit, Better: better}
		return one(f, func(r *Run) (float64, bool) {
			if r.Overload == nil || i >= len(r.Overload.Classes) {
				return 0, false
			}
			c := &r.Overload.Classes[i]
			return float64(of(c)), unit == Messages || c.Accepted > 0
		})
	}
	return []Figure{
		figure("offered", "offered", Messages, Neither, func(c *Class) int64 { return c.Offered }),
		figure("accepted", "accepted", Messages, Neither, func(c *Class) int64 { return c.Accepted }),
		figure("refused", "refused", Messages, Neither, func(c *Class) int64 { return c.Refused }),
		figure("timed_out", "timed out", Messages, Neither, func(c *Class) int64 { return c.TimedOut }),
		figure("lost", "lost", Messages, Neither, func(c *Class) int64 { return c.Lost }),
		figure("p50", "publish p50", Microseconds, Lower, func(c *Class) int64 { return c.PublishP50 }),
		figure("p99", "publish p99", Microseconds, Lower, func(c *Class) int64 { return c.PublishP99 }),
		figure("end_to_end_p99", "end-to-end p99", Microseconds, Lower, func(c *Class) int64 { return c.EndP99 }),
	}
}
