package report

import (
	"slices"
	"strings"

	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg/draw"

	"github.com/trunkline/trunkline/bench/fleet"
	"github.com/trunkline/trunkline/bench/report/drawing"
)

// kind is a plot of one Spread: which part of all clients, or publishes, was done after how long.
type kind struct {
	slug, title, note string
	of                func(r *fleet.Measured) *fleet.Spread
	clients           bool // a curve of clients ends below 100 % if some never came
	only              string
}

var kinds = []kind{
	{"connect", "clients connected", "Clients that are connected, by time since all began.", func(r *fleet.Measured) *fleet.Spread { return r.Connect }, true, "connect"},
	{"publish", "publish latency", "Publishes that are acknowledged, by time since they were due.", func(r *fleet.Measured) *fleet.Spread { return r.Publish }, false, ""},
	{"longest", "longest wait of each client", "Clients whose longest wait since the fault was at most so long.", func(r *fleet.Measured) *fleet.Spread { return r.Longest }, true, ""},
	{"back", "publishing again", "Clients that published again, by time since all brokers were ready.", func(r *fleet.Measured) *fleet.Spread { return r.Back }, true, ""},
	{"delivery", "publish to delivery", "Messages that are delivered, by time since they were published.", delivery, false, "mqtt-throughput"},
	{"moved", "receiving again", "Devices of the failed broker that received again, by time since it was killed.", moved, false, "mqtt-kill"},
}

func delivery(r *fleet.Measured) *fleet.Spread { return r.MQTT.Delivery }
func moved(r *fleet.Measured) *fleet.Spread    { return r.MQTT.Failover.Moved }

// plots are those of a scenario that have something to show.
func plots(r *fleet.Result, t fleet.Table) []drawing.Drawing {
	var all []drawing.Drawing
	for _, k := range kinds {
		if k.only != "" && k.only != t.Scenario {
			continue
		}
		if d, ok := k.draw(r, t); ok {
			all = append(all, d)
		}
	}
	return all
}

// draw draws a line for each round of each system.
func (k kind) draw(r *fleet.Result, t fleet.Table) (drawing.Drawing, bool) {
	d := drawing.Drawing{
		Slug: "fleet-" + t.Scenario + "-" + k.slug, Title: t.Scenario + ": " + k.title, Note: k.note + " Further left is better.",
		Width: drawing.Width, Height: drawing.Height,
	}
	p := drawing.Axes(drawing.Lines{})
	x := drawing.LogRange{Floor: 100}
	for _, run := range r.Runs {
		if run.Scenario != t.Scenario {
			continue
		}
		s := k.of(run)
		if s == nil {
			continue
		}
		part := 100.0
		if k.clients {
			part = 100 * float64(s.Count) / float64(r.Clients)
		}
		var points plotter.XYs
		for _, at := range s.Curve {
			us := at[1] * 1000
			x.Hold(us)
			points = append(points, plotter.XY{X: x.At(us), Y: part * at[0]})
		}
		l := look(r, run.System)
		p.Add(&plotter.Line{XYs: points, LineStyle: draw.LineStyle{Color: l.Color, Width: 1.5, Dashes: l.Dash}})
		d.AddKey(drawing.Key{Label: run.System, Look: l, Shape: drawing.Stroke})
	}
	x.Widen()
	p.X.Min, p.X.Max = x.Lo, x.Hi
	p.X.Tick.Marker = x.Ticks(drawing.ShortTime)
	ticks, end := drawing.FromZero(100, 5, func(v float64) string { return drawing.ShortCount(v) + " %" })
	p.Y.Min, p.Y.Max, p.Y.Tick.Marker = 0, end, ticks
	d.Body = func(c draw.Canvas) error { p.Draw(c); return nil }
	return d, len(d.Keys) > 0
}

// look gives each system the hue of its driver, and each further profile of a driver a lighter one.
func look(r *fleet.Result, system string) drawing.Look {
	var profiles []string
	name, _, _ := strings.Cut(system, ":")
	for _, run := range r.Runs {
		if strings.HasPrefix(run.System, name+":") && !slices.Contains(profiles, run.System) {
			profiles = append(profiles, run.System)
		}
	}
	hue := slices.Index([]string{"trunkline", "jetstream", "mosquitto"}, name)
	return drawing.Look{Color: drawing.Lighter(drawing.Hues[max(hue, 0)], slices.Index(profiles, system))}
}
