package plan

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// Tenants are the owners of a world's topics and applications. An application's name is its tenant's and a digit.
var Tenants = []string{"acme", "bolt"}

// Generate returns the plan of a seed.
//
// A world uses only some of the areas, actions and optional arguments ("swarm testing"). Those that it has meet each
// other often, and nothing that would hide a defect is in every world.
func Generate(seed uint64) Plan {
	g := newGenerator(seed)
	var chosen []action
	breadth := pick(g, 20, 30, 40, 65)
	g.enabled("neighbours", 15) // Their many connections are expensive.
	for _, a := range actions {
		if a.area == "" || g.enabled(a.area, breadth) && g.enabled(a.template, 75) {
			chosen = append(chosen, a)
		}
	}
	p := Plan{g.cluster()}
	first, second := g.scenesFor(3+g.IntN(4)), g.scenesFor(1+g.IntN(2))
	for _, sc := range slices.Concat(first, second) {
		if kinds := g.available(sc.kinds()); g.topic(kinds) == "" {
			p = append(p, g.create(pick(g, kinds...)))
		}
	}
	if len(g.topics) == 1 && g.chance(50) {
		p = append(p, g.create(g.kindFor(chosen)))
	}
	// The model excuses many failures during a fault, so some worlds have none, and others continue after the recovery.
	withFaults := !g.switches["neighbours"] && g.chance(80)
	p = append(p, g.mix(chosen, first, withFaults)...)
	if withFaults && !g.switches["faults"] && !hasArchive(seed) {
		p = append(p, Step{Verb: "wait", Args: []string{"for=25s"}})
	}
	p = append(p, g.mix(chosen, second, false)...)
	if hasArchive(seed) {
		return g.addSites(p)
	}
	if hasWrongClocks(seed) {
		return g.addWrongClocks(p)
	}
	if losesMajority(seed) && g.brokers >= 3 {
		return g.addLostMajority(p)
	}
	return p
}

// mix returns independent steps, with scenes between them.
func (g *generator) mix(chosen []action, scenes []scene, withFaults bool) (p Plan) {
	weighted, background := byWeight(chosen), pick(g, 0, 30, 70)
	for _, sc := range scenes {
		for steps := len(p) + g.IntN(16); len(p) < steps; {
			if s, ok := g.step(pick(g, weighted...).template); ok {
				s.Background = s.Background || s.Verb != "wait" && g.chance(background)
				p = append(p, s)
			}
		}
		p = append(p, g.play(sc, withFaults)...)
	}
	return p
}

// byWeight repeats each action as often as its weight says.
func byWeight(actions []action) (weighted []action) {
	for _, a := range actions {
		weighted = append(weighted, slices.Repeat([]action{a}, a.weight)...)
	}
	return weighted
}

// favoured are the optional arguments on which many rare paths depend.
var favoured = []string{"cluster sleep-after", "create dead-letters", "create attempts", "create lease", "create ordered", "kafka-work late", "crash power"}

type generator struct {
	*rand.Rand
	switches    map[string]bool // what this world uses
	frequencies map[string]int
	last        map[string]string // the latest value of a placeholder
	topics      []Step
	brokers     int
	inScene     bool // the placeholders keep their latest values
}

func newGenerator(seed uint64) *generator {
	return &generator{
		Rand: rand.New(rand.NewPCG(seed, 0)), switches: map[string]bool{}, frequencies: map[string]int{}, last: map[string]string{},
	}
}

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }

// enabled decides once for the whole world.
func (g *generator) enabled(name string, percent int) bool {
	if _, decided := g.switches[name]; !decided {
		g.switches[name] = g.chance(percent)
	}
	return g.switches[name]
}

// frequency returns the percentage of this world's steps that have an optional argument.
func (g *generator) frequency(name string) int {
	if _, decided := g.frequencies[name]; !decided {
		g.frequencies[name] = pick(g, 0, 0, 25, 50, 90)
		if slices.Contains(favoured, name) {
			g.frequencies[name] = 60
		}
	}
	return g.frequencies[name]
}

func (g *generator) cluster() Step {
	s, _ := g.step(clusterTemplate)
	for _, need := range [][2]string{{"tenants", "access"}, {"kafka", "kafka"}, {"mqtt", "mqtt"}, {"http", "http"}} {
		if s = s.without(need[1]); g.switches[need[0]] {
			s.Args = append(s.Args, need[1])
		}
	}
	if g.switches["http"] { // Other machines may use the HTTP API only with access control.
		s = s.without("access")
		s.Args = append(s.Args, "access")
	}
	if g.switches["neighbours"] { // Large records need budgets that are too expensive to fill.
		s = s.without("access").without("small-budgets").without("large-records")
		s.Args = append(s.Args, "access", "small-budgets")
	}
	if g.switches["faults"] && g.chance(75) { // Without seeds, a sole founder cannot return with an empty disk.
		s = s.without("seeds")
		s.Args = append(s.Args, "seeds")
	}
	g.brokers = s.Int("brokers")
	return s
}

// kindFor returns a kind of topic that one of the actions can use.
func (g *generator) kindFor(chosen []action) string {
	var kinds []string
	for _, a := range chosen {
		kinds = append(kinds, kindsOf(a.template)...)
	}
	return pick(g, g.available(kinds)...)
}

// available removes the kinds of topics that the world cannot create.
func (g *generator) available(kinds []string) []string {
	return slices.DeleteFunc(kinds, func(kind string) bool { return kind == "table" && !g.switches["kafka"] })
}

func (g *generator) create(kind string) Step {
	tenant := Tenants[0]
	if len(g.topics) > 0 && g.chance(25) {
		tenant = Tenants[1]
	}
	s, _ := g.step(strings.Replace(topicTemplates[kind], " topic=$log kind=log|queue|bucket|table",
		fmt.Sprintf(" topic=%s.t%d kind=%s", tenant, len(g.topics)+1, kind), 1))
	g.topics = append(g.topics, s)
	return s
}

// step fills in a template. It fails if the world has no suitable topic.
func (g *generator) step(template string) (Step, bool) {
	verb, params, background := parseTemplate(template)
	s := Step{Verb: verb, Background: background}
	topic := g.topic(kindsOf(template))
	for _, p := range params {
		switch {
		case p.optional && !g.chance(g.frequency(verb+" "+p.name)):
		case p.values == nil:
			s.Args = append(s.Args, p.name)
		case p.name == "topic" && verb != "create":
			if topic == "" {
				return s, false
			}
			s.Args = append(s.Args, "topic="+topic)
		default:
			s.Args = append(s.Args, p.name+"="+g.value(pick(g, p.values...), topic))
		}
	}
	return s, true
}

func (g *generator) value(v, topic string) string {
	tenant, _, _ := strings.Cut(topic, ".")
	if tenant == "" && g.inScene {
		tenant, _, _ = strings.Cut(g.last["$topic"], ".")
	}
	if tenant == "" || g.switches["tenants"] && g.chance(8) { // The application may have no right to the topic.
		tenant = pick(g, Tenants[0], Tenants[0], Tenants[1])
	}
	switch {
	case v == "$tenant":
		return tenant
	case v == "$app":
		return tenant + g.recent(v, "1", "2", "3")
	case v == "$other":
		return tenant + "4"
	case v == "$guest":
		return Tenants[1-slices.Index(Tenants, tenant)] + "4"
	case v == "$key":
		return g.recent(v, "k1", "k2", "k3")
	case v == "$broker":
		return fmt.Sprint(1 + g.IntN(g.brokers))
	case strings.HasPrefix(v, "$"):
		return pick(g, g.topics...).Text("topic")
	}
	return v
}

func (g *generator) topic(kinds []string) string {
	var names []string
	for _, t := range g.topics {
		if slices.Contains(kinds, t.Text("kind")) {
			names = append(names, t.Text("topic"))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return g.recent("$topic", names...)
}

// recent prefers the value that it returned last, so that neighbouring steps affect each other.
func (g *generator) recent(placeholder string, values ...string) string {
	if !slices.Contains(values, g.last[placeholder]) || !g.inScene && g.chance(50) {
		g.last[placeholder] = pick(g, values...)
	}
	return g.last[placeholder]
}
