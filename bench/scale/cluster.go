package scale

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/outage"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/bench/vitals"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
)

const (
	topic        = "scale"
	settle       = 5 * time.Second // between the last work and measuring idleness
	createLimit  = 2 * time.Minute // from creating the topic until all its partitions have leaders
	restartLimit = 3 * time.Minute // from the end of all brokers until all partitions serve
)

// run is one cluster of an experiment.
type run struct {
	*testbed.Bed
	opts    Options
	numbers payload.Topic // what is in the topic
}

// withCluster calls f with a new cluster, whose directory stays if f fails by itself.
func withCluster(ctx context.Context, opts Options, f func(*run) error) error {
	r := &run{Bed: testbed.New("scale", opts.Progress), opts: opts, numbers: payload.Topic{Name: topic, Partitions: opts.Partitions}}
	err := r.Up(ctx, localcluster.Spec{
		Brokers: opts.Brokers, Binary: opts.Binary, Config: opts.Config, Transport: opts.Transport.String(), AllProcessors: true,
	})
	if err == nil {
		err = f(r)
	}
	failed := err != nil && ctx.Err() == nil
	return errors.Join(err, r.Close(opts.Keep || failed))
}

// withClusters starts n clusters, and calls prepare for each before it starts the next. It then calls f, and removes no cluster
// before that, because ext4 without a journal looks at every inode that was just freed whenever it creates a file.
func withClusters(ctx context.Context, opts Options, n int, prepare func(int, *run) error, f func() error) error {
	if n == 0 {
		return f()
	}
	return withClusters(ctx, opts, n-1, prepare, func() error {
		return withCluster(ctx, opts, func(r *run) error {
			if err := prepare(n-1, r); err != nil {
				return err
			}
			return f()
		})
	})
}

func (r *run) first() localcluster.Broker { return r.Cluster.Brokers()[0] }

func (r *run) brokerIDs() []int {
	return xslices.Map(r.Cluster.Brokers(), func(b localcluster.Broker) int { return b.ID })
}

// until waits until something holds, and says what it was waiting for if ctx ends.
func until(ctx context.Context, holds func(context.Context) error) error {
	return wait.Until(ctx, 100*time.Millisecond, func() error { return holds(ctx) })
}

// createTopic creates the topic and waits until every partition has a leader that serves. It returns how long the answer took.
func (r *run) createTopic(ctx context.Context) (answered time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, createLimit)
	defer cancel()
	began := time.Now()
	if _, err := r.Client.Admin().CreateTopic(ctx, topic, client.TopicSpec{Partitions: r.opts.Partitions, Replicas: r.opts.Replicas}); err != nil {
		return 0, err
	}
	answered = time.Since(began)
	return answered, wait.Until(ctx, 20*time.Millisecond, func() error { return r.noPartition(ctx, "have no leader", leaderless) })
}

func leaderless(p client.PartitionDescription) bool {
	return !slices.ContainsFunc(p.States, func(s client.ReplicaState) bool { return s.Err == nil && s.Leading })
}

// countPartitions counts the partitions of the topic that match.
func (r *run) countPartitions(ctx context.Context, match func(client.PartitionDescription) bool) (int, error) {
	d, err := r.Client.Admin().DescribeTopic(ctx, topic)
	if err != nil {
		return 0, err
	}
	return xslices.Count(d.Partitions, match), nil
}

// noPartition returns an error while some partitions match.
func (r *run) noPartition(ctx context.Context, what string, match func(client.PartitionDescription) bool) error {
	n, err := r.countPartitions(ctx, match)
	if n > 0 {
		return fmt.Errorf("%d of %d partitions %s", n, r.opts.Partitions, what)
	}
	return err
}

// withProducer calls f with a producer of the topic.
func (r *run) withProducer(ctx context.Context, f func(*client.Producer) error) error {
	p, err := r.Client.Producer(ctx, topic, client.WithCompression(client.NoCompression))
	if err != nil {
		return err
	}
	return errors.Join(f(p), p.Close(ctx))
}

// publishAll sends n records, and waits until all are acknowledged or one has failed.
func publishAll(ctx context.Context, p *client.Producer, n int, record func(int) client.Record) error {
	if n <= 0 {
		return nil
	}
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	var acked atomic.Int64
	answered := func(_ client.Receipt, err error) {
		if err != nil || acked.Add(1) == int64(n) {
			end(err)
		}
	}
	for i := 0; i < n && ctx.Err() == nil; i++ {
		if err := p.Send(ctx, record(i), answered); err != nil {
			end(err)
		}
	}
	<-ctx.Done()
	if acked.Load() == int64(n) {
		return nil
	}
	return context.Cause(ctx)
}

// restartAll ends all brokers, with the cluster's Kill or Stop, and starts them again. It returns when they were ready, and when
// every partition had acknowledged a record.
func (r *run) restartAll(ctx context.Context, how string, end func(context.Context, int) error) (ready, serving time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, restartLimit)
	defer cancel()
	for _, id := range r.brokerIDs() {
		if err := end(ctx, id); err != nil {
			return 0, 0, err
		}
	}
	began := time.Now()
	if err := outage.Each(r.Cluster.Start)(ctx, r.brokerIDs()); err != nil {
		return 0, 0, err
	}
	ready = time.Since(began)
	if err := r.numbers.Extend(ctx, r.Client); err != nil {
		return 0, 0, fmt.Errorf("publish after the restart: %w", err)
	}
	serving = time.Since(began)
	r.Say("all brokers %s and started: ready after %.2fs, all partitions serve after %.2fs", how, ready.Seconds(), serving.Seconds())
	return ready, serving, nil
}

// cpuDuring returns the processor time that each broker uses while f runs.
func (r *run) cpuDuring(f func() error) ([]time.Duration, error) {
	brokers := r.Cluster.Brokers()
	used := make([]time.Duration, len(brokers))
	sample := func() error {
		for i, b := range brokers {
			total, err := vitals.CPU(b)
			if err != nil {
				return err
			}
			used[i] = total - used[i]
		}
		return nil
	}
	if err := sample(); err != nil {
		return nil, err
	}
	return used, errors.Join(f(), sample())
}

// idleCPU returns the percentage of one core that each broker uses while nobody asks anything of it but the pings of one client.
func (r *run) idleCPU(ctx context.Context) ([]float64, error) {
	if err := testbed.Sleep(ctx, settle); err != nil {
		return nil, err
	}
	began := time.Now()
	used, err := r.cpuDuring(func() error { return testbed.Sleep(ctx, r.opts.Idle) })
	took := time.Since(began)
	return xslices.Map(used, func(cpu time.Duration) float64 { return 100 * cpu.Seconds() / took.Seconds() }), err
}
