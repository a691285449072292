package peers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/bench/chaos"
	"github.com/trunkline/trunkline/bench/chaos/disk"
	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/outage"
	"github.com/trunkline/trunkline/bench/pause"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const (
	nodeCount   = 3
	openLimit   = 2 * time.Minute  // until a system serves and its topic is there
	startLimit  = 2 * time.Minute  // until nodes that were hit are healthy, by what their driver calls so
	closeLimit  = 30 * time.Second // for clients and nodes to end
	warmUp      = 2 * time.Second
	aimLimit    = 10 * time.Second // until the system says who leads
	strikeLimit = 2 * time.Minute
	settleLimit = time.Minute // until every publish is answered
	maxRate     = 1_000_000
)

// Options say what is done to which message system. Zero fields take the defaults of withDefaults.
type Options struct {
	// Of these only Count, Every, Seed, Partitions (or streams, or queues), Producers, Dir, Images, ImageMB and Progress count. The schedule is the
	// same for all systems.
	chaos.Options

	Driver  driver.Driver
	Profile string        // one of the driver's; "": its first
	Row     string        // one of Rows
	WarmUp  time.Duration // under load before the first fault: a system that syncs now and then has done so once
	Rate    int           // messages a second, of all producers

	patience time.Duration // without any delivery while something is missing; 0: fault.DrainPatience
}

// Rows are the names of the rows that can be run on any system: SIGKILL and power cuts, whose victims are known by what every
// driver tells.
func Rows() []string {
	var names []string
	for _, r := range chaos.Scenarios {
		if (r.Fault.Name == fault.Killing.Name || r.Fault.Name == disk.PowerCut.Name) && r.Target != fault.Follower && !r.Rush && !r.Keys && !r.Kafka &&
			!r.Transactions && !r.MQTT {
			names = append(names, r.Name)
		}
	}
	return names
}

func (o Options) withDefaults() Options {
	o.Profile = cmp.Or(o.Profile, o.Driver.Profiles()[0].Name)
	o.Row = cmp.Or(o.Row, "leader")
	o.WarmUp = cmp.Or(o.WarmUp, warmUp)
	o.Rate = cmp.Or(o.Rate, 1000)
	o.patience = cmp.Or(o.patience, fault.DrainPatience)
	o.Options = o.WithDefaults()
	return o
}

func (o *Options) validate() error {
	if !slices.Contains(Rows(), o.Row) {
		return fmt.Errorf("row %q is not for every system: choose of %s", o.Row, strings.Join(Rows(), ", "))
	}
	if o.Rate < 1 || o.Rate > maxRate {
		return fmt.Errorf("--rate %d is outside 1 to %d", o.Rate, maxRate)
	}
	return o.Validate()
}

// replay returns the command that runs the same schedule again.
func (o *Options) replay() string {
	return fmt.Sprintf("trunkbench chaos --system %s:%s --row %s --count %d --warm-up %v --every %v --seed %d --rate %d --partitions %d --producers %d --images %s --image-mb %d",
		o.Driver.Name(), o.Profile, o.Row, o.Count, o.WarmUp, o.Every, o.Seed, o.Rate, o.Partitions, o.Producers, o.Images, o.ImageMB)
}

// run is one run on one system. It belongs to one goroutine.
type run struct {
	opts   Options
	events []chaos.Event
	stage  fault.Stage // has the disks
	dir    string
	lock   *os.File
	system driver.System
	load   *load
	start  time.Time
	res    *Result
}

// plan is Plan for one row, but no brokers are hit again while they start: a driver's Start waits until its node is healthy.
func plan(o *Options) []chaos.Event {
	events := chaos.Plan([]string{o.Row}, o.Count, nodeCount, o.Partitions, false, o.Seed)
	for i := range events {
		events[i].Again = false
	}
	return events
}

// Run runs a row's schedule on a system, with the driver's settings and nothing else, and tells what it cost and what was lost. An error
// means that the run could not be carried out: an *fault.UnavailableError where this machine cannot make the fault, driver.ErrNotInstalled
// where the system is not here. That a system did not come back, or broke what its driver says it promises, is in Result.Broken. The end
// of ctx ends the run without a result.
func Run(ctx context.Context, opts Options) (res *Result, err error) {
	opts = opts.withDefaults()
	if err := errors.Join(opts.validate(), opts.Driver.Installed()); err != nil {
		return nil, err
	}
	r := &run{opts: opts, events: plan(&opts), start: time.Now()}
	r.stage = fault.Stage{Images: opts.Images, ImageMB: opts.ImageMB}
	if _, err := r.stage.Make(chaos.ScenarioOf(opts.Row).Fault); err != nil {
		return nil, err
	}
	r.res = &Result{Row: opts.Row, Seed: opts.Seed, Rate: opts.Rate, Partitions: opts.Partitions, Replay: opts.replay()}
	r.say("%s", r.res.Replay)
	if _, err := disk.Reclaim(); err != nil {
		return nil, err
	}
	if r.dir, r.lock, err = disk.Claim(opts.Dir); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.cleanUp(context.WithoutCancel(ctx))) }()
	if err := r.bringUp(ctx); err != nil {
		return nil, err
	}
	if err := r.injectAll(ctx); err != nil {
		return nil, err
	}
	r.readBack(ctx)
	if ctx.Err() != nil {
		return nil, ctx.Err() // what was not read yet is not lost
	}
	r.res.conclude(r.load, r.cuts())
	r.res.Seconds = time.Since(r.start).Seconds()
	return r.res, nil
}

func (r *run) say(format string, args ...any) {
	fmt.Fprintf(r.opts.Progress, "%6.1fs  %s:%s  %s\n", time.Since(r.start).Seconds(), r.opts.Driver.Name(), r.opts.Profile, fmt.Sprintf(format, args...))
}

// cuts reports whether the row takes the power away.
func (r *run) cuts() bool { return chaos.ScenarioOf(r.opts.Row).Has(fault.Disks) }

// bringUp starts the nodes, for power cuts each with its data on a disk of its own, and the load, and warms up.
func (r *run) bringUp(ctx context.Context) error {
	up, cancel := context.WithTimeout(ctx, openLimit)
	defer cancel()
	where := driver.Options{Profile: r.opts.Profile, Nodes: nodeCount, Dir: filepath.Join(r.dir, "system")}
	if err := os.Mkdir(where.Dir, 0o700); err != nil {
		return fmt.Errorf("directory: %w", err)
	}
	if r.cuts() {
		disks := filepath.Join(r.dir, "disks")
		if err := r.stage.Setup(up, &localcluster.Spec{Dir: disks, Brokers: nodeCount}); err != nil {
			return err
		}
		for _, id := range fault.FirstIDs(nodeCount) {
			where.Data = append(where.Data, fault.Data(disks, id))
		}
	}
	var err error
	if r.system, err = r.opts.Driver.Open(up, where); err != nil {
		return err
	}
	r.res.About = r.system.About()
	t := driver.Topic{Name: fault.Topic, Partitions: r.opts.Partitions, Replicas: nodeCount, Subscriptions: []string{reader}, Members: 1}
	if err := r.system.CreateTopic(up, t); err != nil {
		return err
	}
	if r.load, err = startLoad(up, r.system, &r.opts); err != nil {
		return err
	}
	return errors.Join(testbed.Sleep(ctx, r.opts.WarmUp), inhabited(where.Data))
}

// inhabited returns an error if one of the directories is empty: a power cut of a disk that nobody uses shows nothing.
func inhabited(dirs []string) error {
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		if err == nil && len(entries) == 0 {
			err = fmt.Errorf("%s is empty: the node keeps its data elsewhere, and would not notice its disk's end", dir)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// injectAll makes the faults one after the other, each when the nodes of the one before are back and every partition acknowledges. It
// ends early where that does not happen.
func (r *run) injectAll(ctx context.Context) error {
	begin := time.Now()
	var steps []outage.Step
	for i := range r.events {
		steps = append(steps, r.step(&r.events[i], begin))
	}
	if done, err := outage.Run(ctx, steps...); err != nil && ctx.Err() == nil {
		r.res.broken("fault %d, %v: %v", len(done)+1, r.events[len(done)], err)
	}
	return ctx.Err()
}

// step translates an event of the schedule that began at begin.
func (r *run) step(e *chaos.Event, begin time.Time) outage.Step {
	nodes := nodesOf{r.system}
	hit := outage.Each(r.system.Kill)
	prove := outage.Action(func(_ context.Context, victims []int) error { return fault.AllGone(nodes, victims) })
	if r.cuts() {
		rack := disk.RackOf(&r.stage)
		hit = func(ctx context.Context, victims []int) error { return rack.CutPower(ctx, nodes, victims) }
		prove = rack.ProveCut
	}
	return outage.Step{
		Wait: e.Wait, Every: r.opts.Every,
		Aim: func(ctx context.Context) ([]int, error) {
			err := r.aim(ctx, e)
			return e.Victims, err
		},
		Hit: hit.Within(strikeLimit), Hold: e.Hold, Probe: prove.Within(strikeLimit),
		Restore: outage.Each(r.system.Start).Within(startLimit),
		Done:    func(ctx context.Context, t outage.Times) error { return r.awaitRecovery(ctx, e, begin, t) },
	}
}

// aim finds out whom an event hits that names a leader, by what the system itself says.
func (r *run) aim(ctx context.Context, e *chaos.Event) error {
	if e.Target != fault.Leader {
		return nil
	}
	return fault.Within(ctx, aimLimit, func(ctx context.Context) error {
		leaders, err := r.system.Leaders(ctx, fault.Topic)
		if err == nil && leaders[e.Partition] == 0 {
			err = fmt.Errorf("nobody knows who leads partition %d", e.Partition)
		}
		if err == nil {
			e.Victims = []int{leaders[e.Partition]}
		}
		return err
	})
}

// awaitRecovery waits until every partition acknowledges again, and records what the fault cost.
func (r *run) awaitRecovery(ctx context.Context, e *chaos.Event, begin time.Time, t outage.Times) error {
	acked := r.load.Acked.Now()
	if err := fault.Within(ctx, fault.RecoverLimit, func(context.Context) error { return r.load.Acked.Since(acked) }); err != nil {
		return fmt.Errorf("healthy, but not recovered: %w", err)
	}
	now := time.Now()
	f := chaos.Injected{
		Event: *e, At: t.Began.Sub(begin).Seconds(), Lasted: pause.Millis(t.Back.Sub(t.Began)),
		Restart: pause.Millis(t.Healthy.Sub(t.Back)), CatchUp: pause.Millis(now.Sub(t.Healthy)),
		Pause: pause.Millis(r.load.Pauses.Longest(r.load.Pauses.Partitions(), t.Began, now)),
	}
	r.res.Faults = append(r.res.Faults, f)
	r.say("fault %d of %d: %v: publish pause %.0f ms, restart %.0f ms",
		len(r.res.Faults), len(r.events), e, f.Pause, f.Restart)
	return nil
}

// nodesOf are the processes of a driver's system.
type nodesOf struct{ driver.System }

// Pause stops a node where it is.
func (n nodesOf) Pause(id int) error { return n.System.Pause(context.Background(), id) }

// Broker returns the ID and process of a node.
func (n nodesOf) Broker(id int) (localcluster.Broker, error) {
	for _, node := range n.Nodes() {
		if node.ID == id {
			return localcluster.Broker{ID: id, PID: node.PID}, nil
		}
	}
	return localcluster.Broker{}, fmt.Errorf("there is no node %d", id)
}

// readBack ends publishing and reads everything.
func (r *run) readBack(ctx context.Context) {
	settling, cancel := context.WithTimeout(ctx, settleLimit)
	defer cancel()
	if err := r.load.Close(settling); err != nil {
		r.say("%v", err) // the messages concerned count as unanswered
	}
	if err := r.load.readBack(ctx, r.opts.patience); err != nil {
		r.res.broken("%v", err)
	}
}

// cleanUp ends clients and nodes, unmounts everything and removes it.
func (r *run) cleanUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, closeLimit)
	defer cancel()
	var errs []error
	if r.load != nil {
		_ = r.load.Close(ctx) // after readBack there is nothing left to say; after a failure that is what counts
	}
	if r.system != nil {
		errs = append(errs, r.system.Close(ctx))
	}
	errs = append(errs, r.stage.Cleanup(false))
	if errors.Join(errs...) == nil { // nothing of ours is mounted below
		errs = append(errs, os.RemoveAll(r.dir))
	}
	return errors.Join(append(errs, r.lock.Close())...)
}
