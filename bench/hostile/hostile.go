package hostile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/bench/trial"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/protocol"
)

// Options say what to do. Zero fields take the defaults of WithDefaults.
type Options struct {
	Binary  string // path of trunklined
	Frames  int64
	Seed    uint64 // of everything that is thrown
	Shot    uint64 // only this shot is fired, once; 0: all, from 1 on
	Lanes   int    // shots at a time
	Brokers int
	Rate    int   // checked records a second
	MaxRSS  int64 // MiB that no broker may exceed
	Keep    bool  // keep the cluster's directory

	Progress io.Writer // lines for people
}

// WithDefaults fills in what is zero.
func (o Options) WithDefaults() Options {
	o.Frames = cmp.Or(o.Frames, 10_000_000)
	o.Seed = cmp.Or(o.Seed, 1)
	o.Lanes = cmp.Or(o.Lanes, 32)
	o.Brokers = cmp.Or(o.Brokers, 3)
	o.Rate = cmp.Or(o.Rate, 200)
	o.MaxRSS = cmp.Or(o.MaxRSS, 1024)
	o.Progress = cmp.Or(o.Progress, io.Discard)
	return o
}

// Health is one broker before, during and after the attack.
type Health struct {
	Broker           int     `json:"broker"`
	BeforeMiB        float64 `json:"rss_before_mib"`
	MaxMiB           float64 `json:"rss_max_mib"`
	AfterMiB         float64 `json:"rss_after_mib"`
	GoroutinesBefore int     `json:"goroutines_before"`
	GoroutinesMax    int     `json:"goroutines_max"` // as sampled
	GoroutinesAfter  int     `json:"goroutines_after"`
	LogBytes         int64   `json:"log_bytes"`
}

// Result is the verdict.
type Result struct {
	Seed        uint64           `json:"seed"`
	Frames      int64            `json:"frames"`
	Shots       uint64           `json:"shots"`
	Streams     int64            `json:"streams"`
	Cut         int64            `json:"streams_cut"` // the broker stopped reading before all was sent; their frames do not count
	Connections int64            `json:"connections"`
	FailedDials int64            `json:"failed_dials"`
	Handshakes  int64            `json:"wrong_handshakes"`
	Datagrams   int64            `json:"datagrams"`
	TCP         int64            `json:"tcp_connections"`
	Answers     map[string]int64 `json:"answers"` // by code, or kind if it was no error
	Seconds     float64          `json:"seconds"`
	FramesPerS  float64          `json:"frames_per_second"`
	Health      []Health         `json:"health"`
	Poisoned    string           `json:"reading_the_target"` // what became of a reader of the topic that got the bad records
	Checked     trial.Verdict    `json:"checked"`
	Violations  []string         `json:"violations"`
}

// OK reports whether the cluster took it well.
func (r *Result) OK() bool { return len(r.Violations) == 0 }

const (
	partitions = 4       // of checked and target
	keepBytes  = 8 << 20 // retention of target: what gets in there does not fill the disk
)

type run struct {
	*testbed.Bed
	opts  Options
	aims  *targets
	tally *counters
	watch *watch
	res   *Result
}

// Run attacks a cluster of its own. An error means that it could not be carried out; whether the cluster took it is in the Result.
func Run(ctx context.Context, opts Options) (res *Result, err error) {
	opts = opts.WithDefaults()
	r := &run{Bed: testbed.New("hostile", opts.Progress), opts: opts, tally: newCounters()}
	r.res = &Result{Seed: r.opts.Seed, Violations: []string{}}
	r.Say("seed %d", r.opts.Seed)
	defer func() { err = errors.Join(err, r.Close(r.opts.Keep || err != nil || !r.res.OK())) }()
	if err := r.Up(ctx, localcluster.Spec{Brokers: r.opts.Brokers, Binary: r.opts.Binary}); err != nil {
		return nil, err
	}
	aiming, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := r.aim(aiming); err != nil {
		return nil, err
	}
	return r.res, r.attack(ctx)
}

func (r *run) violation(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	r.res.Violations = append(r.res.Violations, text)
	r.Say("VIOLATION: %s", text)
}

// aim creates the two topics and learns what the attacker must know.
func (r *run) aim(ctx context.Context) (err error) {
	spec := client.TopicSpec{Partitions: partitions, Replicas: min(3, r.opts.Brokers)}
	if _, err := r.Client.Admin().CreateTopic(ctx, checkedName, spec); err != nil {
		return err
	}
	if r.aims, err = createTarget(ctx, r.Client, r.Cluster.Brokers()); err != nil {
		return err
	}
	r.aims.checked, r.aims.ledChecked, err = leaders(ctx, r.Client, checkedName)
	return err
}

// leaders waits until every partition of a topic has a leader and returns who leads what.
func leaders(ctx context.Context, c *client.Client, topic string) (protocol.TopicID, map[int][]protocol.Partition, error) {
	for {
		d, err := c.Admin().DescribeTopic(ctx, topic)
		if err != nil {
			return 0, nil, err
		}
		led := map[int][]protocol.Partition{}
		for _, p := range d.Partitions {
			led[int(p.Leader)] = append(led[int(p.Leader)], p.Partition)
		}
		if len(led[0]) == 0 {
			return d.ID, led, nil
		}
		if testbed.Sleep(ctx, 50*time.Millisecond) != nil {
			return 0, nil, fmt.Errorf("partitions %v of %s have no leader: %w", led[0], topic, ctx.Err())
		}
	}
}

// record makes checked record n.
func (r *run) record(n int) client.Record {
	return client.Record{Key: []byte("k"), Value: []byte("checked " + strconv.Itoa(n)), Partition: client.OnPartition(n % partitions)}
}
