package salvage

import (
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/queuesnapshot"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Internal reports whether brokers keep their own state in the topic, whose records then apply only to this cluster.
func (t *Topic) Internal() bool {
	return protocol.InternalTopic(t.Name, t.Config.Compacted || slices.ContainsFunc(t.Replicas, (*Replica).isCompacted))
}

// readSubscriptions adds the subscriptions to res. st is nil if the partition's state is lost. The metadata supplies
// the policies, of which partitions only have copies.
func (r *Replica) readSubscriptions(st *state.State, res *Result) {
	res.Policies, res.Snapshots = map[string]wire.Policy{}, map[string][]byte{}
	if st == nil {
		r.lose("the cursors of subscriptions are missing")
	} else {
		r.readCursors(st, res)
	}
	for _, s := range r.subscriptions {
		if s.Shared && s.Policy != "" && !protocol.IsGroupQueue(s.Name) {
			res.Policies[s.Name] = r.decodePolicy(s.Name, s.Policy)
		}
	}
}

func (r *Replica) readCursors(st *state.State, res *Result) {
	res.Cursors = map[string]protocol.Offset{}
	for name, c := range st.Cursors() {
		if protocol.IsGroupQueue(name) { // without its members, nothing would use or delete it
			if stats, _ := st.QueueStats(name); stats.Open() > 0 {
				r.lose("exports do not include MQTT groups, and %q has %d unfinished messages", name, stats.Open())
			}
			continue
		}
		res.Cursors[name] = c.Offset
		if q, shared := st.Queue(name); shared {
			res.Policies[name] = r.decodePolicy(name, c.Policy)
			r.addSnapshot(res, name, q.Snapshot(st.JobAcks(name)))
		}
	}
	if r.queueRetention {
		r.addSnapshot(res, "", &queuesnapshot.Snapshot{Final: st.Handled()})
	}
}

func (r *Replica) addSnapshot(res *Result, name string, s *queuesnapshot.Snapshot) {
	if encoded := s.Encode(); len(encoded) <= wire.MaxQueueSnapshotBytes {
		res.Snapshots[name] = encoded
	} else if name != "" {
		r.lose("the state of subscription %q is too large for an import, so finished messages are delivered again", name)
	}
}

func (r *Replica) decodePolicy(subscription, encoded string) (p wire.Policy) {
	if encoded != "" && p.Decode([]byte(encoded)) != nil {
		r.lose("the policy of subscription %q is not readable", subscription)
		return wire.Policy{}
	}
	return p
}

// lose records a loss for Result.Losses.
func (r *Replica) lose(format string, args ...any) {
	r.losses = append(r.losses, fmt.Sprintf("partition %d: %s", r.Partition, fmt.Sprintf(format, args...)))
}

// GroupOffsets returns the committed offsets of Kafka consumer groups, and whether the source has all of them. It reads
// the replicas of their topic, so it can be called once.
func (s *Source) GroupOffsets() (offsets map[protocol.TopicID][]wire.GroupOffset, complete bool) {
	values, complete := s.latestValues(protocol.GroupsTopic)
	offsets = map[protocol.TopicID][]wire.GroupOffset{}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		k, ok := grouprecord.ParseKey([]byte(key))
		if !ok || k.Kind != grouprecord.KindOffset {
			continue
		}
		o, err := grouprecord.ParseOffset(values[key])
		complete = complete && err == nil
		if err == nil && o.Offset >= 0 { // clients commit -1 to mean that they have no offset
			offsets[k.Partition.Topic] = append(offsets[k.Partition.Topic], wire.GroupOffset{
				Group: k.Group, Partition: k.Partition.Partition, Offset: protocol.Offset(o.Offset), Metadata: o.Metadata,
			})
		}
	}
	return offsets, complete
}

// HasSessions reports whether the source stores MQTT sessions. Like GroupOffsets, it can be called once.
func (s *Source) HasSessions() bool {
	values, _ := s.latestValues(protocol.SessionsTopic)
	return len(values) > 0
}

// latestValues returns the keys of an internal topic with their values, and whether nothing of the topic is missing.
func (s *Source) latestValues(name string) (values map[string][]byte, complete bool) {
	i := slices.IndexFunc(s.Topics, func(t *Topic) bool { return t.Name == name && t.Internal() })
	if i < 0 {
		return nil, !slices.ContainsFunc(s.image.Topics(), func(t *meta.Topic) bool {
			return t.Name == name && t.Config.Compacted
		})
	}
	t := s.Topics[i]
	values, complete = map[string][]byte{}, len(t.Replicas) == t.Partitions
	for _, r := range t.Replicas {
		var next protocol.Offset
		res, err := r.Read(func(h *batch.Header, b []byte) error {
			complete, next = complete && h.BaseOffset <= next, h.Next()
			return applyRecords(values, b)
		})
		complete = complete && err == nil && res.EndKnown && next >= res.End && len(res.Losses) == 0
	}
	return values, complete
}

func applyRecords(values map[string][]byte, b []byte) error {
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil {
		return err
	}
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		if r.Value == nil {
			delete(values, string(r.Key))
		} else {
			values[string(r.Key)] = slices.Clone(r.Value)
		}
	}
	return it.Err()
}
