package fakebroker

import (
	"fmt"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// keyStore is the key index of a compacted partition. It is copied if it must change while it is being read.
type keyStore struct {
	rows  *keyindex.Memory
	views int
}

// CreateCompactedTopic is CreateTopic for a compacted topic, which is also a bucket. It sets config.Compacted.
func (c *Cluster) CreateCompactedTopic(name string, partitions int, config wire.TopicConfig) protocol.TopicID {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.createTopic(name, partitions)
	config.Compacted = true
	t.configure(config)
	c.publish()
	return t.id
}

// Compact removes all superseded records of a compacted topic now, regardless of its compaction lag.
func (c *Cluster) Compact(topic string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.topics[topic]
	if t == nil || !t.config.Compacted {
		return protocol.Errorf(protocol.CodeTopicNotFound, "there is no compacted topic %q", topic)
	}
	for _, p := range t.parts {
		p.truncate(p.st.Next)
	}
	return nil
}

// KeySummary returns the numbers of keys, tombstones and leases of a compacted partition.
func (c *Cluster) KeySummary(topic string, p protocol.Partition) keyindex.Summary {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.topics[topic].parts[p].st.Keys
}

// configure replaces the settings of a topic.
func (t *topic) configure(config wire.TopicConfig) {
	config = topicrules.WithDefaults(config)
	t.config = config
	if !config.Compacted {
		return
	}
	if config.LogCompaction { // its retention is that of an ordinary topic, and neither expires keys nor refuses them
		config.RetentionMillis, config.RetentionBytes = 0, 0
	}
	for _, p := range t.parts {
		if p.keys == nil {
			p.keys = &keyStore{rows: &keyindex.Memory{}}
		}
		p.lagMillis = int64(min(config.CompactionLagMillis, 1<<42))
		p.applyKeys(state.KeysConfigure(keyindex.Config{
			MaxBytes: config.RetentionBytes, MaxKeys: protocol.MaxKeys, MaxLeases: protocol.MaxLeases,
			TTLMillis: config.RetentionMillis, TombstoneMillis: config.TombstoneMillis,
		}))
	}
}

// must stops the test if the key index fails. The index is in memory, so that is a bug.
func must(err error) {
	if err != nil {
		panic(fmt.Sprintf("fakebroker: the key index failed: %v", err))
	}
}

// writableKeys returns the rows of the key index for a change.
func (p *partition) writableKeys() *keyindex.Memory {
	if p.keys.views > 0 {
		p.keys = &keyStore{rows: p.keys.rows.Clone()}
	}
	return p.keys.rows
}

// view returns a view of the key index, which is valid while Cluster.mu is held.
func (p *partition) view() *keyindex.View {
	v, err := keyindex.NewView(p.keys.rows)
	must(err)
	return v
}

// applyKeys applies an operation on the key index, and appends the tombstones that it writes.
func (p *partition) applyKeys(o state.Op) state.Result {
	r, tombstones, err := p.st.ApplyKeys(p.writableKeys(), o, time.Now().UnixMilli())
	must(err)
	if tombstones != nil {
		h, err := batch.ParseHeader(tombstones)
		must(err)
		p.store(h, tombstones)
	}
	p.scheduleMaintenance()
	return r
}

// scheduleMaintenance sets the timer for the next sweep or compaction.
func (p *partition) scheduleMaintenance() {
	p.stopMaintenance()
	due, err := p.view().NextSweep()
	must(err)
	if p.st.Held() {
		due = keyindex.Never
	}
	if len(p.log) > 0 {
		due = min(due, p.log[0].AppendTime+p.lagMillis)
	}
	if due != keyindex.Never && !p.c.closed {
		p.maintenance = time.AfterFunc(time.Until(time.UnixMilli(due)), p.maintain)
	}
}

func (p *partition) stopMaintenance() {
	if p.maintenance != nil {
		p.maintenance.Stop()
	}
}

// maintain compacts the log, and deletes the keys and tombstones that are due.
func (p *partition) maintain() {
	p.c.mu.Lock()
	defer p.c.mu.Unlock()
	if _, err := p.c.partition(p.tp); err == nil {
		p.truncate(p.tailOffsetForTime(time.Now().UnixMilli() - p.lagMillis + 1))
		p.applyKeys(state.KeysExpire())
	}
}

// checkPlacement enforces strict partitioning, and that conditions need a bucket. The caller holds mu.
func (c *Cluster) checkPlacement(tp protocol.TopicPartition, b []byte) error {
	for _, t := range c.topics {
		if t.id != tp.Topic || !t.config.StrictPartitioning && !t.config.LogCompaction {
			continue
		}
		writes, _ := keyindex.Decode(b, nil) // the partition refuses a malformed batch
		for i := range writes {
			w := &writes[i]
			if err := topicrules.CheckConditions(t.name, &t.config); err != nil && w.MayBeRejected() {
				return err
			}
			if err := topicrules.CheckUnreserved(&t.config, w.Key, w.Value); err != nil {
				return err
			}
			if err := topicrules.CheckPlacement(t.name, &t.config, len(t.parts), tp.Partition, w.Key); err != nil {
				return err
			}
		}
	}
	return nil
}
