package scale

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/results"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/bench/trial"
	"github.com/trunkline/trunkline/bench/vitals"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
)

// Options say what to do. Zero fields take the defaults of WithDefaults.
type Options struct {
	Binary     string // path of trunklined
	Brokers    int
	Partitions int
	Replicas   int
	Idle       time.Duration // how long idle brokers are measured
	Kills      int
	Rate       int               // records a second over all partitions during the kills
	Hold       time.Duration     // how long a victim stays dead
	MaxIdleCPU float64           // limit, percent of one core and broker
	MaxPause   time.Duration     // limit of the publish pause of a kill
	MaxMemory  float64           // limit, MiB a replica: what the topic adds to the brokers' resident memory
	MaxRestart time.Duration     // limit from the start of all brokers, after they were killed, until every partition serves
	Keep       bool              // keep the cluster's directory
	Config     map[string]string // more keys of every broker's configuration, like "raft.tick"
	Transport  client.Transport  // of the clients

	Progress io.Writer // lines for people
}

// WithDefaults fills in what is zero.
func (o Options) WithDefaults() Options {
	o.Brokers = cmp.Or(o.Brokers, 3)
	o.Partitions = cmp.Or(o.Partitions, 200)
	o.Replicas = cmp.Or(o.Replicas, 3)
	o.Idle = cmp.Or(o.Idle, 20*time.Second)
	o.Kills = cmp.Or(o.Kills, 3)
	o.Rate = cmp.Or(o.Rate, 200)
	o.Hold = cmp.Or(o.Hold, 1500*time.Millisecond)
	o.MaxIdleCPU = cmp.Or(o.MaxIdleCPU, 5)
	o.MaxPause = cmp.Or(o.MaxPause, 500*time.Millisecond)
	o.MaxMemory = cmp.Or(o.MaxMemory, 1.5)
	o.MaxRestart = cmp.Or(o.MaxRestart, 20*time.Second)
	o.Progress = cmp.Or(o.Progress, io.Discard)
	return o
}

// Cost is what one idle broker takes.
type Cost struct {
	Broker     int     `json:"broker"`
	CPUPercent float64 `json:"cpu_percent"` // of one core
	RSSMiB     float64 `json:"rss_mib"`
	EmptyMiB   float64 `json:"rss_empty_mib"` // before the topic was created
	Goroutines int     `json:"goroutines"`
	FDs        int     `json:"fds"`
}

// Result is what was measured.
type Result struct {
	Partitions     int             `json:"partitions"`
	Replicas       int             `json:"replicas"`
	CreateSeconds  float64         `json:"create_seconds"`  // until the answer of CreateTopic
	LeadersSeconds float64         `json:"leaders_seconds"` // from its call until all partitions had a leader
	ServeSeconds   float64         `json:"serve_seconds"`   // one record through each partition, there and back
	IdleSeconds    float64         `json:"idle_seconds"`
	ReplicaMiB     float64         `json:"replica_mib"`     // resident memory that the topic added, a replica
	ReadySeconds   float64         `json:"ready_seconds"`   // from the start of all brokers until all said that they are ready
	RestartSeconds float64         `json:"restart_seconds"` // and until a record was acknowledged on each partition
	RenewSeconds   float64         `json:"renew_seconds"`   // the topic deleted and created again, until all had leaders
	Idle           []Cost          `json:"idle"`
	Kills          []float64       `json:"kill_pauses_ms"`
	BaselineKills  []float64       `json:"baseline_kill_pauses_ms"` // on another cluster with BaselinePartitions
	PauseRatio     float64         `json:"pause_ratio"`             // the median of Kills over that of BaselineKills
	Trial          trial.Verdict   `json:"trial"`
	AfterMiB       map[int]float64 `json:"rss_after_kills_mib"`
	Missed         []string        `json:"missed"` // limits that were not kept
	Seconds        float64         `json:"seconds"`
}

// OK reports whether every limit and promise was kept.
func (r *Result) OK() bool { return len(r.Missed) == 0 }

const topic = "scale"

// BaselinePartitions is the size of the topic whose failover pause is reported beside that of the large one.
const BaselinePartitions = 8

// createLimit bounds creating the topic until all its partitions have leaders.
const createLimit = 2 * time.Minute

type run struct {
	*testbed.Bed
	opts    Options
	numbers payload.Topic // what is in the topic
}

// Run measures. An error means that it could not be carried out; whether the limits were kept is in the Result.
func Run(ctx context.Context, opts Options) (*Result, error) {
	opts = opts.WithDefaults()
	res, err := runSteps(ctx, opts, (*run).create, (*run).serve, (*run).idle, (*run).restart, (*run).renew)
	if err != nil {
		return nil, err
	}
	// The kills get a new cluster, because the first one is still removing the replicas of the deleted topic.
	kills, err := runSteps(ctx, opts, (*run).create, (*run).kill)
	if err != nil {
		return nil, err
	}
	res.Kills, res.Trial, res.AfterMiB = kills.Kills, kills.Trial, kills.AfterMiB
	res.Missed, res.Seconds = append(res.Missed, kills.Missed...), res.Seconds+kills.Seconds
	if opts.Partitions <= BaselinePartitions {
		return res, nil
	}
	few := opts
	few.Partitions = BaselinePartitions
	baseline, err := runSteps(ctx, few, (*run).create, (*run).kill)
	if err != nil {
		return nil, fmt.Errorf("with %d partitions: %w", few.Partitions, err)
	}
	res.compare(baseline, opts.Progress)
	return res, nil
}

// compare adds the pauses of the baseline to r.
func (r *Result) compare(baseline *Result, progress io.Writer) {
	r.BaselineKills, r.Seconds = baseline.Kills, r.Seconds+baseline.Seconds
	for _, text := range baseline.Missed {
		r.Missed = append(r.Missed, fmt.Sprintf("with %d partitions: %s", baseline.Partitions, text))
	}
	many, few := results.Median(r.Kills), results.Median(baseline.Kills)
	if few > 0 {
		r.PauseRatio = many / few
	}
	fmt.Fprintf(progress, "median publish pause: %.1f ms with %d partitions, %.1f ms with %d\n", many, r.Partitions, few, baseline.Partitions)
}

// runSteps runs some steps on a new cluster.
func runSteps(ctx context.Context, opts Options, steps ...func(*run, context.Context, *Result) error) (res *Result, err error) {
	r, err := start(ctx, opts)
	defer func() { err = errors.Join(err, r.Close(r.opts.Keep || err != nil)) }()
	if err != nil {
		return nil, err
	}
	res = &Result{Partitions: r.opts.Partitions, Replicas: r.opts.Replicas, AfterMiB: map[int]float64{}, Missed: []string{}}
	for _, step := range steps {
		if err := step(r, ctx, res); err != nil {
			return nil, err
		}
	}
	res.Seconds = r.Seconds()
	return res, nil
}

// start returns a run with its brokers. It must be closed, also after an error.
func start(ctx context.Context, opts Options) (*run, error) {
	r := &run{
		Bed: testbed.New("scale", opts.Progress), opts: opts,
		numbers: payload.Topic{Name: topic, Partitions: opts.Partitions, Replicas: opts.Replicas},
	}
	return r, r.Up(ctx, localcluster.Spec{Brokers: opts.Brokers, Binary: opts.Binary, Config: opts.Config, Transport: opts.Transport.String()})
}

// miss notes a limit that was not kept.
func (r *run) miss(res *Result, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	res.Missed = append(res.Missed, text)
	r.Say("MISSED: %s", text)
}

func mib(bytes int64) float64 { return float64(bytes>>10) / 1024 }

// create makes the topic and waits until every partition has a leader.
func (r *run) create(ctx context.Context, res *Result) error {
	for _, b := range r.Cluster.Brokers() {
		rss, err := vitals.RSS(b)
		if err != nil {
			return err
		}
		res.Idle = append(res.Idle, Cost{Broker: b.ID, EmptyMiB: mib(rss)})
	}
	ctx, cancel := context.WithTimeout(ctx, createLimit)
	defer cancel()
	began := time.Now()
	created, err := r.createTopic(ctx)
	if err != nil {
		return err
	}
	res.CreateSeconds, res.LeadersSeconds = created.Seconds(), time.Since(began).Seconds()
	r.Say("topic with %d partitions, %d replicas: created in %.2fs, all have leaders after %.2fs",
		r.opts.Partitions, r.opts.Replicas, res.CreateSeconds, res.LeadersSeconds)
	return nil
}

// createTopic creates the topic and waits until all have leaders; created is how long the answer took.
func (r *run) createTopic(ctx context.Context) (created time.Duration, err error) {
	began := time.Now()
	_, err = r.Client.Admin().CreateTopic(ctx, topic, client.TopicSpec{Partitions: r.opts.Partitions, Replicas: r.opts.Replicas})
	if err != nil {
		return 0, err
	}
	created = time.Since(began)
	return created, wait.Until(ctx, 20*time.Millisecond, func() error { return r.leaderless(ctx) })
}

// leaderless returns an error while there are partitions for which no broker says that it leads and serves.
func (r *run) leaderless(ctx context.Context) error {
	d, err := r.Client.Admin().DescribeTopic(ctx, topic)
	if err != nil {
		return err
	}
	n := xslices.Count(d.Partitions, func(p client.PartitionDescription) bool {
		return !slices.ContainsFunc(p.States, func(s client.ReplicaState) bool { return s.Err == nil && s.Leading })
	})
	if n > 0 {
		return fmt.Errorf("%d of %d partitions have no leader", n, r.opts.Partitions)
	}
	return nil
}
