package chaos

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/observe"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// bringUp sets the faults up, starts brokers and load, and warms up.
func (r *run) bringUp(ctx context.Context) error {
	dir := filepath.Join(r.dir, "cluster")
	spec := localcluster.Spec{Dir: dir, Brokers: r.opts.Brokers, Binary: r.opts.Binary, Config: r.opts.brokerConfig(), Tied: true}
	spec.Kafka = r.opts.usesKafka() || r.opts.usesTransactions()
	spec.MQTT = r.opts.usesMQTT()
	spec.Transport = r.opts.clientTransport().String()
	if err := r.stage.Setup(ctx, &spec); err != nil {
		return err
	}
	up, cancel := context.WithTimeout(ctx, upLimit)
	defer cancel()
	var err error
	if r.cluster, err = localcluster.Up(up, spec); err != nil {
		return err
	}
	if r.admin, err = r.connect(up); err != nil {
		return err
	}
	if err := r.awaitAlarmTopic(up); err != nil {
		return err
	}
	if err := r.idle.begin(up, r.admin, &r.opts, r.cluster.Brokers()); err != nil {
		return err
	}
	wanted := client.TopicSpec{Partitions: r.opts.Partitions, Replicas: r.opts.Replicas}
	wanted.RetentionBytes = keepBytes
	if err := fault.CreateTopic(up, r.admin.Admin(), topic, wanted); err != nil {
		return err
	}
	if r.load, err = startLoad(ctx, r.connect, r.cluster.KafkaAddresses(), &r.opts, r.health); err != nil {
		return err
	}
	committing, err := r.connect(up)
	if err != nil {
		return err
	}
	if r.commits, err = startCommits(ctx, committing, &r.opts, r.health, r.load.positions); err != nil {
		return err
	}
	if err := r.startWorkloads(ctx); err != nil {
		return err
	}
	r.watch = observe.Start(ctx, observe.Config{Brokers: r.adminAddresses, Acked: r.load.acked.Total, Delivered: r.load.totalDelivered})
	return r.warm(ctx)
}

// adminAddresses returns where the brokers are asked how they are, by ID.
func (r *run) adminAddresses() map[int]string {
	all := map[int]string{}
	for _, b := range r.cluster.Brokers() {
		all[b.ID] = b.Admin
	}
	return all
}

// warm lets the load run, takes down what the brokers hold meanwhile, and lets it go slowly then if that is asked for.
func (r *run) warm(ctx context.Context) error {
	// On a busy machine, the first samples can time out, and the baseline would lack those brokers.
	err := fault.Within(ctx, aimLimit, func(context.Context) error {
		if slices.ContainsFunc(r.watch.Vitals(), func(v observe.Vitals) bool { return v.Goroutines == 0 }) {
			return errors.New("a broker has not reported its metrics")
		}
		return nil
	})
	if err != nil {
		return err
	}
	for end := time.Now().Add(warmUp); time.Now().Before(end); {
		if err := testbed.Sleep(ctx, observe.Interval); err != nil {
			return err
		}
		r.health.baseline(r.resources())
	}
	if r.opts.Load > 0 {
		return r.slowDown(ctx)
	}
	return nil
}

func (r *run) connect(ctx context.Context) (*client.Client, error) {
	return testbed.Connect(ctx, r.cluster.Context(), "trunkline-chaos")
}

// clientTransport keeps the load on QUIC for a fault that it would escape by moving its bulk traffic to TCP.
func (o *Options) clientTransport() client.Transport {
	var traits fault.Trait
	for _, name := range o.Rows {
		traits |= ScenarioOf(name).Fault.Traits
	}
	if traits&(fault.QUICOnly|fault.Fallback) == fault.QUICOnly {
		return client.TransportQUIC
	}
	return o.Transport
}
