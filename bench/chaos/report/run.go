package report

import "github.com/trunkline/trunkline/bench/chaos"

// Run is a result as pages look at it.
type Run chaos.Result

// OK reports whether every promise held.
func (r *Run) OK() bool { return (*chaos.Result)(r).OK() }

// checked reports whether the run came as far as comparing everything with everything.
func (r *Run) checked() bool { return r.Compared.Partitions > 0 }

// harmed is when the victims were let go, in seconds.
func harmed(f chaos.Injected) float64 { return f.At + max(f.Lasted/1000, f.Hold.Seconds()) }

// over is when everything was as before, in seconds.
func over(f chaos.Injected) float64 { return harmed(f) + (f.Restart+f.CatchUp)/1000 }
