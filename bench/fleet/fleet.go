package fleet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/engine"
	"github.com/trunkline/trunkline/internal/xslices"
)

// Limits of starting and ending a cluster.
const (
	upLimit   = time.Minute
	downLimit = time.Minute
)

// Scenario is something that happens to a fleet.
type Scenario struct {
	Name, Doc string
	play      func(ctx context.Context, p *play) error
	nodes     int  // that it needs, if more than one
	publishes bool // each client, at the beat of Options.Every
}

// Scenarios are all of them.
var Scenarios = []Scenario{
	{"connect", "all clients connect at once, while one connected client publishes at a low, steady rate", storm, 0, false},
	{"steady", "connected clients publish, each on its own schedule", live(nil), 0, true},
	{"kill", "clients publish while the broker that leads the most partitions is killed (SIGKILL) and stays down", live(kill), 3, true},
	{"hang", "clients publish while the broker that leads the most partitions is paused (SIGSTOP) for a few seconds", live(hang), 2, true},
	{"restart", "clients publish while all brokers are killed and restarted", live(restart), 0, true},
	{"roll", "clients publish while the brokers are stopped (SIGTERM) and restarted one at a time", live(roll), 2, true},
	{"idle", "connected clients stay idle while the brokers' memory and CPU time are measured", rest, 0, false},
	{"mqtt-idle", "devices with a persistent session and one subscription each stay connected and only ping; " +
		"the target is at most 40 KiB for each of 20 000", mqttIdle(false), 0, false},
	{"mqtt-offline", "devices subscribe in a persistent session and disconnect; " +
		"the target is no measurable idle cost for 100 000", mqttIdle(true), 0, false},
	{"mqtt-throughput", "devices publish with QoS 1 to a few persistent subscribers, and wait for acknowledgement and delivery; " +
		"the target is twice the rate of NATS", mqttThroughput, 0, false},
	{"mqtt-kill", "devices receive with QoS 1 while the broker that leads the most partitions is killed, and reconnect at once; " +
		"the target is that its devices receive again within 1 s (p50)", mqttKill, 3, false},
}

// isMQTT reports whether the clients of a scenario are MQTT devices.
func isMQTT(scenario string) bool { return strings.HasPrefix(scenario, "mqtt-") }

// scenario returns the one with a name.
func scenario(name string) (Scenario, bool) {
	for _, s := range Scenarios {
		if s.Name == name {
			return s, true
		}
	}
	return Scenario{}, false
}

// Names returns those of the scenarios.
func Names() []string {
	return xslices.Map(Scenarios, func(s Scenario) string { return s.Name })
}

// Run plays each scenario on each system in turns, on a fresh cluster each time. The result holds what was measured, also if ctx ended,
// which is then the error.
func Run(ctx context.Context, o Options) (*Result, error) {
	o = o.WithDefaults()
	if err := o.Check(); err != nil {
		return nil, err
	}
	if err := o.room(); err != nil {
		return nil, err
	}
	o.warn()
	base, err := os.MkdirTemp(o.Dir, "trunkbench-fleet-")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(base) }() // clusters remove what they stored
	res := &Result{Command: o.Typed, Created: time.Now().UTC(), Environment: engine.Environment(base), Clients: o.Clients, Processes: o.Processes}
	for round := range o.Rounds {
		for _, name := range o.Scenarios {
			for _, sel := range o.Systems {
				run := &Measured{Scenario: name, System: sel.String(), Round: round + 1}
				err := o.play(ctx, base, sel, run, res)
				if ctx.Err() != nil {
					return res, context.Cause(ctx)
				}
				if err != nil {
					return res, fmt.Errorf("%s on %s: %w", name, sel, err)
				}
				res.Runs = append(res.Runs, run)
			}
		}
	}
	return res, nil
}

// play is one scenario on one cluster.
type play struct {
	*Options
	*Measured
	system driver.Collector
	host   driver.Host         // nil in MQTT scenarios
	apps   driver.Applications // likewise
	mqtt   driver.MQTTHost     // nil in the others
	crew   *crew
	costs  *costs
}

func (o *Options) play(ctx context.Context, base string, sel driver.Selection, run *Measured, res *Result) (err error) {
	dir, err := os.MkdirTemp(base, sel.Driver.Name()+"-")
	if err != nil {
		return err
	}
	o.Say("%s: %s, %d clients in %d processes", sel, run.Scenario, o.Clients, o.Processes)
	up, cancel := context.WithTimeout(ctx, upLimit)
	defer cancel()
	mqtt := isMQTT(run.Scenario)
	settings := driver.Options{Profile: sel.Profile.Name, Nodes: o.Nodes, Dir: dir, TLS: !mqtt, MQTT: mqtt}
	if sel.Driver.Name() == "trunkline" {
		settings.Binary, settings.Config = o.Binary, o.Config
	}
	sys, err := sel.Driver.Open(up, settings)
	if err != nil {
		return err
	}
	defer func() {
		down, cancel := context.WithTimeout(context.WithoutCancel(ctx), downLimit)
		defer cancel()
		err = errors.Join(err, sys.Close(down))
	}()
	p := &play{Options: o, Measured: run, system: sys.(driver.Collector)}
	about, task := sys.About(), Task{}
	if mqtt {
		p.mqtt, about.Client = sys.(driver.MQTTHost), deviceClient
		if err := p.prime(ctx); err != nil {
			return err
		}
	} else {
		p.host, p.apps = sys.(driver.Host), sel.Driver.(driver.Applications)
		task = Task{Driver: sel.String(), Access: p.host.Access()}
	}
	res.introduce(about)
	if p.crew, err = hire(ctx, o.Command, o.Clients, o.Processes, task); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.crew.dismiss(ctx)) }()
	p.costs = &costs{system: p.system, clients: p.crew.pids()}
	s, _ := scenario(run.Scenario) // Check has found it
	return s.play(ctx, p)
}

// introduce notes what a system says of itself, once.
func (r *Result) introduce(a driver.About) {
	if !slices.ContainsFunc(r.Abouts, func(b driver.About) bool {
		return b.System == a.System && b.Profile == a.Profile && b.Client == a.Client
	}) {
		r.Abouts = append(r.Abouts, a)
	}
}
