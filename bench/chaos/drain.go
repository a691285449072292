package chaos

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const (
	settleLimit = 60 * time.Second // until every publish is answered and every replica holds the same
	readLimit   = 3 * time.Minute  // for one broker's replicas
)

// drain stops publishing on the healed cluster and waits until all is answered, delivered and on every replica.
func (r *run) drain(ctx context.Context) error {
	settling, cancel := context.WithTimeout(ctx, settleLimit)
	defer cancel()
	if err := r.load.settle(settling); err != nil {
		return fmt.Errorf("not every publish is answered %v after the last fault: %w", settleLimit, err)
	}
	fault.AwaitMissing(ctx, r.load.ledger, r.opts.Subscriptions) // what is missing then is lost
	r.commits.settle(ctx)
	if err := fault.Within(ctx, settleLimit, r.unequal); err != nil {
		return fmt.Errorf("replicas do not become equal: %w", err)
	}
	return nil
}

// unequal returns an error until every replica holds exactly what was delivered.
func (r *run) unequal(ctx context.Context) error {
	d, err := r.describe(ctx)
	if err != nil {
		return err
	}
	if err := payload.AllAnswer(d); err != nil {
		return err
	}
	for _, p := range d.Partitions {
		if len(p.Replicas) != r.opts.Replicas {
			return fmt.Errorf("partition %d has replicas on brokers %v, not %d", p.Partition, p.Replicas, r.opts.Replicas)
		}
		end := protocol.Offset(r.load.trail.End(int32(p.Partition)))
		for _, s := range p.States {
			if s.Next != end {
				return fmt.Errorf("partition %d: broker %d holds %d messages, delivered were %d", p.Partition, s.Broker, s.Next, end)
			}
		}
	}
	return nil
}

// readBack reads every replica of every broker. Each record is on as many of them as the topic has replicas.
func (r *run) readBack(ctx context.Context) error {
	for _, b := range r.cluster.Brokers() {
		n, err := r.readReplica(ctx, protocol.BrokerID(b.ID))
		if err != nil {
			return fmt.Errorf("read back from broker %d: %w", b.ID, err)
		}
		r.say("broker %d holds %d messages", b.ID, n)
		r.res.ReadBack += n
	}
	return nil
}

func (r *run) readReplica(ctx context.Context, b protocol.BrokerID) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	d, err := r.describe(ctx)
	if err != nil {
		return 0, err
	}
	placed := placedOn(d, b)
	if len(placed) == 0 {
		return 0, nil // a reader of no partitions is refused
	}
	reading := r.load.trail.Replica(fmt.Sprintf("broker %d", b))
	var damaged error
	err = payload.ReadAll(ctx, r.admin, topic, func(m *client.Message) {
		if id, ok := payload.Decode(m.Value); ok {
			reading.Record(int32(m.Partition), uint64(m.Offset), id)
		} else if damaged == nil {
			damaged = fmt.Errorf("partition %d offset %d: damaged", m.Partition, m.Offset)
		}
	}, client.FromReplica(b), client.ReadPartitions(placed...))
	if err = cmp.Or(damaged, err); err != nil {
		return 0, err
	}
	if d, err = r.describe(ctx); err != nil {
		return 0, err
	}
	start, err := starts(d, b, placed)
	if err != nil {
		return 0, err
	}
	return reading.End(start), nil
}

// placedOn returns the partitions that have a replica on a broker.
func placedOn(d *client.TopicDescription, b protocol.BrokerID) (placed []protocol.Partition) {
	for _, p := range d.Partitions {
		if slices.Contains(p.Replicas, b) {
			placed = append(placed, p.Partition)
		}
	}
	return placed
}

// starts returns the first offset of each of the partitions, as one broker's replica says it.
func starts(d *client.TopicDescription, b protocol.BrokerID, placed []protocol.Partition) (map[int32]uint64, error) {
	out := map[int32]uint64{}
	for _, part := range placed {
		states := d.Partitions[part].States
		at := slices.IndexFunc(states, func(s client.ReplicaState) bool { return s.Broker == b && s.Err == nil })
		if at < 0 {
			return nil, fmt.Errorf("partition %d: broker %d does not say where its replica begins", part, b)
		}
		out[int32(part)] = uint64(states[at].Start)
	}
	return out, nil
}

// compare stops all brokers in order and compares their files.
func (r *run) compare(ctx context.Context) error {
	topics, err := r.admin.Admin().ListTopics(ctx)
	if err != nil {
		return err
	}
	want := map[int]int{}
	for _, t := range topics {
		want[t.Replicas] += len(t.Partitions)
	}
	ids := fault.IDs(r.cluster.Brokers())
	if err := fault.Each(ids, func(id int) error { return r.cluster.Stop(ctx, id) }); err != nil {
		return err
	}
	data := xslices.Map(ids, func(id int) string { return fault.Data(r.cluster.Dir(), id) })
	if r.res.Compared, err = compareReplicas(data, want); err != nil {
		return err
	}
	for _, d := range r.res.Compared.Differ {
		r.res.violation("replicas differ: %s", d)
	}
	if r.res.Compared.Bytes == 0 {
		r.res.violation("replicas are on disk and hold nothing")
	}
	return nil
}
