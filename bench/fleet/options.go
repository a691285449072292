package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/protocol"
)

// Options say what to do. Zero fields take the defaults of WithDefaults.
type Options struct {
	Systems   []driver.Selection // in turns; their drivers must be driver.Applications, or have driver.MQTT
	Scenarios []string           // of Scenarios
	Rounds    int
	Clients   int
	Processes int // client processes; 0: one for each perProcess clients, or perMQTTProcess devices
	Nodes     int

	Deadline   time.Duration // for a client to connect; in MQTT scenarios, for all of them
	Warmup     time.Duration // publishing before anything is measured: streams open, caches fill
	Quiet      time.Duration // measured before the clients of connect come, or before a fault
	Duration   time.Duration // of the measured part, which follows the fault if there is one
	Hang       time.Duration // how long a node hangs
	Every      time.Duration // between two publishes of a client
	Patience   time.Duration // for a publish
	Bytes      int           // of a message
	Partitions int

	AtOnce   int // MQTT devices that connect at the same time
	FanIn    int // publishers for each subscriber of mqtt-throughput
	InFlight int // messages of each of those publishers that are not yet acknowledged and delivered

	Binary  string            // of trunklined
	Config  map[string]string // more keys of its configuration
	Dir     string            // where clusters keep their data; "": the system's temporary directory
	Command []string          // runs Main
	Typed   string            // for the result

	Say func(format string, args ...any) // a line for people
}

const (
	perProcess     = 1000
	perMQTTProcess = 5000
)

// WithDefaults fills in what is zero.
func (o Options) WithDefaults() Options {
	o.Rounds = cmp.Or(o.Rounds, 1)
	o.Clients = cmp.Or(o.Clients, 400)
	o.Nodes = cmp.Or(o.Nodes, 3)
	o.Deadline = cmp.Or(o.Deadline, 90*time.Second)
	o.Warmup = cmp.Or(o.Warmup, 3*time.Second)
	o.Quiet = cmp.Or(o.Quiet, 4*time.Second)
	o.Duration = cmp.Or(o.Duration, 15*time.Second)
	o.Hang = cmp.Or(o.Hang, 5*time.Second)
	o.Every = cmp.Or(o.Every, time.Second)
	o.Patience = cmp.Or(o.Patience, 30*time.Second)
	o.Bytes = cmp.Or(o.Bytes, 100)
	o.Partitions = cmp.Or(o.Partitions, 12)
	o.AtOnce = cmp.Or(o.AtOnce, 64)
	o.FanIn = cmp.Or(o.FanIn, 50)
	o.InFlight = cmp.Or(o.InFlight, 1)
	if len(o.Scenarios) == 0 {
		o.Scenarios = []string{"connect"}
	}
	each := perProcess
	if o.onlyMQTT() {
		each = perMQTTProcess
	}
	o.Processes = cmp.Or(o.Processes, (o.Clients+each-1)/each)
	if o.Say == nil {
		o.Say = func(string, ...any) {}
	}
	return o
}

func (o *Options) onlyMQTT() bool {
	return !slices.ContainsFunc(o.Scenarios, func(name string) bool { return !isMQTT(name) })
}

// Check says what is wrong with options whose zero fields shall not take defaults, Processes excepted.
func (o *Options) Check() error {
	for _, name := range o.Scenarios {
		s, ok := scenario(name)
		if !ok {
			return fmt.Errorf("there is no scenario %q: choose of %s", name, strings.Join(Names(), ", "))
		}
		if o.Nodes < s.nodes {
			return fmt.Errorf("scenario %s needs --brokers %d or more: it takes one away", name, s.nodes)
		}
	}
	for _, s := range o.Systems {
		if _, ok := s.Driver.(driver.Applications); !ok && !o.onlyMQTT() {
			return fmt.Errorf("driver %s makes no fleet: choose trunkline or jetstream", s.Driver.Name())
		}
		if slices.ContainsFunc(o.Scenarios, isMQTT) && !s.Profile.Has(s.Driver, driver.MQTT) {
			return fmt.Errorf("%s does not speak MQTT: choose trunkline, jetstream or mosquitto", s)
		}
		if err := s.Driver.Installed(); err != nil && (o.Binary == "" || s.Driver.Name() != "trunkline") {
			return err
		}
	}
	for _, n := range []struct {
		name             string
		value, low, high int
	}{
		{"clients", o.Clients, 1, 100_000},
		{"client processes", o.Processes, 0, min(o.Clients, 100)},
		{"rounds", o.Rounds, 1, 100},
		{"brokers", o.Nodes, 1, localcluster.MaxBrokers},
		{"partitions", o.Partitions, 1, protocol.MaxPartitions},
		{"bytes of a message", o.Bytes, 16, 16 << 10},
		{"devices that connect at once", o.AtOnce, 1, 100_000},
		{"publishers for each subscriber", o.FanIn, 1, 100_000},
		{"messages in flight", o.InFlight, 1, 1000},
	} {
		if n.value < n.low || n.value > n.high {
			return fmt.Errorf("%d %s are outside %d to %d", n.value, n.name, n.low, n.high)
		}
	}
	for _, d := range []struct {
		flag  string
		value time.Duration
	}{
		{"deadline", o.Deadline}, {"warmup", o.Warmup}, {"quiet", o.Quiet}, {"duration", o.Duration},
		{"hang", o.Hang}, {"every", o.Every}, {"patience", o.Patience},
	} {
		if d.value < time.Millisecond {
			return fmt.Errorf("--%s is %v, and must be at least 1ms", d.flag, d.value)
		}
	}
	return nil
}

// warn says what makes figures mean less than they seem to.
func (o *Options) warn() {
	publishes := func(name string) bool {
		s, _ := scenario(name)
		return s.publishes
	}
	if o.Every > o.Duration && slices.ContainsFunc(o.Scenarios, publishes) {
		o.Say("warning: --every %v is longer than --duration %v: some clients publish nothing while it is measured, and count as silent after a fault; "+
			"if none does, there are no publish figures", o.Every, o.Duration)
	}
}
