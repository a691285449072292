package mqttdiff

import (
	"fmt"
	"strings"

	"github.com/trunkline/trunkline/bench/differential"
)

const (
	// sequenceLength is the least number of steps in a generated sequence.
	sequenceLength = 40
	// long is an interval, in seconds, that no sequence outlasts.
	long = 3600
)

var (
	names       = []string{"x", "x", "x", "y/1", "y/1", "y/2", "z", "z/", "z//é", "z/$1"}
	disjoint    = []string{"x", "x", "y/+", "z/#"}
	overlapping = []string{"#", "+", "x", "x/#", "y/1", "y/+", "+/1", "+/+", "z/+/#", "z/"}
)

// profile is what the generator knows about a device. It serves to avoid steps whose result a server may choose.
type profile struct {
	by, version, limits string
	overlaps, windowed  bool
	online, holding     bool
}

type generator struct {
	differential.Generator
	devices []*profile
	members map[string]bool
}

// Generate returns the sequence of a seed.
func Generate(seed uint64) differential.Sequence {
	g := &generator{Generator: differential.NewGenerator(seed), members: map[string]bool{}}
	for _, name := range []string{"a", "b", "c"}[:2+g.IntN(2)] {
		d := &profile{by: "by=" + name, version: g.Maybe(40, "v=3", "v=4", "v=4"), overlaps: g.Chance(30)}
		if d.version == "" {
			// Mosquitto loses a place in the window for each message that is too large, so no device has both limits.
			d.limits = g.Maybe(45, "window=1", "window=3", "max-packet=600") + " " + g.Maybe(20, "aliases=2")
			d.windowed = strings.HasPrefix(d.limits, "window")
		}
		g.devices = append(g.devices, d)
		g.connect(d)
		g.subscribe(d)
	}
	moves := []func(*profile){g.publish, g.publish, g.publish, g.publish, g.subscribe, g.connect, g.leave}
	themes := [][]func(*profile){
		{g.connect, g.leave}, {g.subscribe, g.unsubscribe}, {g.withhold, g.withhold}, {g.withhold, g.connect}, {g.share, g.share}, {g.rarity},
	}
	for range 1 + g.IntN(3) {
		moves = append(moves, themes[g.IntN(len(themes))]...)
	}
	for waits := g.IntN(4) - 1; len(g.Sequence) < sequenceLength; {
		switch d := g.device(); {
		case waits > 0 && g.Chance(10):
			g.expire(d)
			waits--
		case d.online:
			moves[g.IntN(len(moves))](d)
		case g.Chance(30):
			g.connect(d)
		}
	}
	for _, d := range g.devices { // these steps show what the sessions and the retained messages have become
		g.Add("connect", d.by, d.version, d.limits, g.broker())
	}
	g.Add("connect by=last clean", g.broker())
	g.Add("subscribe by=last to=# qos=2")
	return g.Sequence
}

func (g *generator) device() *profile { return g.devices[g.IntN(len(g.devices))] }

func (g *generator) broker() string { return g.Number("broker", 0, 2) }

func (g *generator) content() string {
	return strings.Join([]string{
		g.Number("qos", 0, 2), g.Maybe(40, "retain"), g.Maybe(15, fmt.Sprint("expiry=", long)), g.Maybe(8, "pad=1000", "pad=20000"),
		g.Maybe(30, "with=utf8,type", "with=response,correlation", "with=user", "with=reserved,user,utf8", "with=blank"),
	}, " ")
}

func (g *generator) will() string { return "will=" + g.OneOf(names...) + " " + g.content() }

func (g *generator) connect(d *profile) {
	will := g.Maybe(50, g.will()+" "+g.Maybe(30, fmt.Sprint("delay=", long))+" "+g.Maybe(30, "birth"))
	hold := ""
	if d.holding {
		hold = g.Maybe(30, "hold")
	}
	g.Add("connect", d.by, d.version, d.limits, g.broker(), g.Maybe(15, "clean"), g.Maybe(85, fmt.Sprint("session=", long)), hold, will)
	d.online, d.holding = true, hold != ""
	if g.Chance(25) {
		g.subscribe(d)
	}
}

func (g *generator) leave(d *profile) {
	g.Add(g.OneOf("drop", "disconnect "+g.Maybe(30, "with-will")+" "+g.Maybe(15, "session=0")), d.by)
	d.online = false
}

// filters returns the argument "to". It first empties the window, if messages may wait for it.
func (g *generator) filters(d *profile) string {
	if d.windowed && d.holding {
		g.withhold(d)
	}
	choices := disjoint
	if d.overlaps {
		choices = overlapping
	}
	first, second := g.OneOf(choices...), g.OneOf(choices...)
	if first == second || g.Chance(50) {
		return "to=" + first
	}
	return "to=" + first + "," + second
}

func (g *generator) subscribe(d *profile) {
	qos := g.OneOf("qos=0", "qos=1", "qos=1", "qos=2", "qos=2")
	if d.overlaps { // an offline session would get only some of Mosquitto's copies
		qos = g.Number("qos", 1, 2)
	}
	g.Add("subscribe", d.by, g.filters(d), qos, g.Maybe(20, "no-local"), g.Maybe(30, "as-published"),
		g.Maybe(30, "handling=1", "handling=2"), g.Maybe(40, "id=1", "id=200", "id=268435455"))
}

func (g *generator) unsubscribe(d *profile) { g.Add("unsubscribe", d.by, g.filters(d)) }

func (g *generator) publish(d *profile) {
	to := "to=" + g.OneOf(names...)
	if g.Chance(8) {
		g.Add("publish", d.by, to, "empty", g.Number("qos", 0, 2), g.Maybe(80, "retain"))
		return
	}
	for i := 0; i < 6 && g.Chance(40); i++ {
		to += "," + g.OneOf(names...)
	}
	g.Add("publish", d.by, to, g.content(), g.Maybe(20, "alias"))
}

func (g *generator) withhold(d *profile) {
	switch {
	case d.overlaps:
		return
	case d.holding:
		g.Add("ack", d.by)
	case d.windowed:
		g.Add("hold", d.by)
	default:
		g.Add("hold", d.by, g.Maybe(30, "only=pubcomp"))
	}
	d.holding = !d.holding
}

// share lets a member join or leave a shared subscription.
func (g *generator) share(*profile) {
	by := "by=" + memberPrefix + g.OneOf("1", "2")
	filter := g.OneOf("to=$share/g/x qos=1", "to=$share/g/x qos=1", "to=$share/g/y/+ qos=0", "to=$share/h/# qos=1 id=7")
	if g.Chance(1) {
		filter = "to=$share/g/x qos=2"
	}
	switch {
	case !g.members[by]:
		g.Add("connect clean", by, g.broker())
		g.Add("subscribe", by, filter)
		g.members[by] = true
	case g.Chance(25):
		g.Add(g.OneOf("drop", "disconnect"), by)
		g.members[by] = false
	default:
		g.Add(g.OneOf("subscribe", "unsubscribe"), by, filter)
	}
}

func (g *generator) rarity(d *profile) {
	switch g.IntN(5) {
	case 0:
		g.Add("race", g.Maybe(50, fmt.Sprint("session=", long)))
	case 1: // a protocol error ends the connection, and causes the will
		g.Add("publish", d.by, g.OneOf("to=y/+", "to=#"), g.Number("qos", 0, 2))
		d.online = false
	default:
		g.Add("retry", d.version, g.broker(), "to="+g.OneOf(names...), g.Maybe(40, "retain"), g.Maybe(40, "release"))
	}
}

// expire starts brief intervals, and waits for their end after few steps, so that even a slow machine is in time.
func (g *generator) expire(d *profile) {
	interval := func(name string) string { return name + "=" + g.OneOf(fmt.Sprint(brief), fmt.Sprint(long)) }
	for _, other := range g.devices { // Mosquitto frees the place of an expired message that is still unacknowledged
		if other.windowed && other.holding {
			g.withhold(other)
		}
	}
	g.Add("connect by=timer clean", g.broker())
	if d.online && !d.holding && g.Chance(40) { // this message expires while it is unacknowledged
		g.Add("subscribe", d.by, "to=x qos=2")
		g.withhold(d)
		g.Add("publish by=timer to=x", g.Number("qos", 1, 2), interval("expiry"))
		g.leave(d)
	} else if g.Chance(80) {
		g.Add("connect", d.by, d.limits, g.broker(), interval("session"), g.Maybe(70, g.will()+" "+interval("delay")))
		d.holding = false
		g.Add(g.OneOf("drop", "drop", "disconnect with-will", "disconnect "+interval("session")), d.by)
		d.online = false
	}
	for range 1 + g.IntN(3) {
		g.Add("publish by=timer", "to="+g.OneOf(names...), g.Number("qos", 1, 2), g.Maybe(50, "retain"), interval("expiry"))
	}
	if g.Chance(25) {
		g.connect(d)
	}
	g.Add("wait")
	g.connect(d)
	g.subscribe(d)
}
