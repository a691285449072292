package archive

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

const (
	planFile     = "plan.json"
	manifestFile = "manifest.json"
)

// Manifest describes the source of an export and, once the export is complete, its contents.
type Manifest struct {
	ID      string    `json:"id"` // identifies the export; 16 hexadecimal digits
	Cluster string    `json:"cluster"`
	Topic   Shape     `json:"topic"`
	Begun   time.Time `json:"begun"`
	// Partitions lists the exported partitions in order. They need not be all of the topic's partitions.
	Partitions    []Partition `json:"partitions"`
	Subscriptions []Cursor    `json:"subscriptions,omitempty"`
	// CursorsLost reports that a salvage could not read all cursors, because a replica refused to report them.
	CursorsLost bool `json:"cursors_lost,omitempty"`
	// Queues has the state of the shared subscriptions after their cursors.
	Queues []Queue `json:"queues,omitempty"`
	// Changes lists the cancelled and rescheduled messages of those that are not in Queues, as with older brokers.
	Changes []MessageChange `json:"changes,omitempty"`

	Groups []GroupOffset `json:"groups,omitempty"`
	// GroupsLost reports that Groups may be incomplete, because the export continued without a coordinator.
	GroupsLost bool `json:"groups_lost,omitempty"`
	// Omitted describes the [Manifest.Losses] that no other field shows.
	Omitted []string `json:"omitted,omitempty"`
}

// Shape holds the settings needed to re-create a topic.
type Shape struct {
	Name           string           `json:"name"`
	ID             protocol.TopicID `json:"id"` // in the source cluster; a re-created topic gets a new one
	Partitions     int              `json:"partitions"`
	Replicas       int              `json:"replicas"` // replication factor
	Retention      time.Duration    `json:"retention_ns"`
	RetentionBytes uint64           `json:"retention_bytes"`
	SegmentBytes   uint64           `json:"segment_bytes"`

	Compacted          bool          `json:"compacted,omitempty"`
	CompactionLag      time.Duration `json:"compaction_lag_ns,omitempty"`
	TombstoneRetention time.Duration `json:"tombstone_retention_ns,omitempty"`

	Partitioner        protocol.Partitioner `json:"partitioner,omitempty"`
	LogAppendTime      bool                 `json:"log_append_time,omitempty"`
	MaxKafkaBatchBytes uint64               `json:"max_kafka_batch_bytes,omitempty"`

	QueueRetention bool `json:"queue_retention,omitempty"`

	LogCompaction bool          `json:"log_compaction,omitempty"`
	SegmentAge    time.Duration `json:"segment_age_ns,omitempty"`
	KafkaSettings string        `json:"kafka_settings,omitempty"`

	StrictPartitioning bool `json:"strict_partitioning,omitempty"`
	DefaultPartitioner bool `json:"default_partitioner,omitempty"`
	DefaultReplicas    bool `json:"default_replicas,omitempty"` // the source cluster was too small for them
}

func shapeOf(t *client.Topic) Shape {
	return Shape{
		Name: t.Name, ID: t.ID, Partitions: len(t.Partitions), Replicas: t.Replicas,
		Retention: t.Config.Retention, RetentionBytes: t.Config.RetentionBytes, SegmentBytes: t.Config.SegmentBytes,
		Compacted: t.Config.Compacted, CompactionLag: t.Config.CompactionLag, TombstoneRetention: t.Config.TombstoneRetention,
		Partitioner: t.Config.Partitioner, LogAppendTime: t.Config.LogAppendTime, MaxKafkaBatchBytes: t.Config.MaxKafkaBatchBytes,
		QueueRetention: t.Config.QueueRetention,
		LogCompaction:  t.Config.LogCompaction, SegmentAge: t.Config.SegmentAge, KafkaSettings: t.Config.KafkaSettings,
		StrictPartitioning: t.Config.StrictPartitioning, DefaultPartitioner: t.Config.DefaultPartitioner, DefaultReplicas: t.DefaultReplicas,
	}
}

// String describes the settings that must match for two topics to have the same shape.
func (s *Shape) String() string {
	text := fmt.Sprintf("%d partitions, %d replicas, retention %v and %d bytes, segments of %d bytes",
		s.Partitions, s.Replicas, s.Retention, s.RetentionBytes, s.SegmentBytes)
	if s.Compacted {
		text += fmt.Sprintf(", compaction with a lag of %v and tombstones kept for %v", s.CompactionLag, s.TombstoneRetention)
	}
	if s.LogCompaction {
		text += ", Kafka's rules of compaction"
	}
	if s.SegmentAge != 0 {
		text += fmt.Sprintf(", segments closed after %v", s.SegmentAge)
	}
	if s.KafkaSettings != "" {
		text += ", the Kafka settings " + s.KafkaSettings
	}
	if s.Partitioner != protocol.PartitionerFNV1a {
		text += fmt.Sprintf(", the partitioner %v", s.Partitioner)
	}
	if s.QueueRetention {
		text += ", queue retention"
	}
	if s.LogAppendTime {
		text += ", timestamps set by the broker"
	}
	if s.MaxKafkaBatchBytes != 0 {
		text += fmt.Sprintf(", Kafka batches of at most %d bytes", s.MaxKafkaBatchBytes)
	}
	return text
}

// hasNewSettings reports whether the topic has settings that releases which read only sealedVersion would drop.
func (s *Shape) hasNewSettings() bool {
	return s.Compacted || s.Partitioner != protocol.PartitionerFNV1a || s.LogAppendTime || s.MaxKafkaBatchBytes != 0 || s.QueueRetention
}

// needsQueuesVersion is hasNewSettings for releases which read only compactedVersion.
func (s *Shape) needsQueuesVersion() bool {
	return s.LogCompaction || s.SegmentAge != 0 || s.KafkaSettings != "" || s.StrictPartitioning
}

// chooseReplicas replaces the replication factor, unless n is 0.
func (s *Shape) chooseReplicas(n int) {
	if n != 0 {
		s.Replicas, s.DefaultReplicas = n, false
	}
}

func (s *Shape) spec() client.TopicSpec {
	replicas := s.Replicas
	if s.DefaultReplicas {
		replicas = 0
	}
	spec := client.TopicSpec{Partitions: s.Partitions, Replicas: replicas, TopicConfig: client.TopicConfig{
		Retention: s.Retention, RetentionBytes: s.RetentionBytes, SegmentBytes: s.SegmentBytes,
		Compacted: s.Compacted, CompactionLag: s.CompactionLag, TombstoneRetention: s.TombstoneRetention,
		Partitioner: s.Partitioner, LogAppendTime: s.LogAppendTime, MaxKafkaBatchBytes: s.MaxKafkaBatchBytes,
		QueueRetention: s.QueueRetention, LogCompaction: s.LogCompaction, SegmentAge: s.SegmentAge, KafkaSettings: s.KafkaSettings,
		StrictPartitioning: s.StrictPartitioning, DefaultPartitioner: s.DefaultPartitioner,
	}}
	spec.ExplicitPartitioner, spec.NoStrictPartitioning = true, !s.StrictPartitioning // a copy takes no defaults
	return spec
}

// Partition describes one partition of an export. In a plan, Bytes and the fields after it are zero.
type Partition struct {
	Partition protocol.Partition `json:"partition"`
	Start     protocol.Offset    `json:"start"` // oldest record when the export began
	// End is the offset after the last record. In a plan it may fall inside a batch, which is exported whole.
	End      protocol.Offset `json:"end"`
	File     string          `json:"file"`
	Salvaged *Salvage        `json:"salvaged,omitempty"`
	Bytes    int64           `json:"bytes"` // size of the file
	SHA256   string          `json:"sha256,omitempty"`
	Chunks   int             `json:"chunks"`
	Records  uint64          `json:"records"`
	// Gaps are the ranges that retention removed during the export; see also Salvage.
	Gaps []Gap `json:"gaps,omitempty"`
	// PlannedEnd is 0 unless a transaction stayed open at End. The records from there up to PlannedEnd are not
	// exported.
	PlannedEnd protocol.Offset `json:"planned_end,omitempty"`
	// Skipped are the ranges that recoveries and restores had skipped in the original.
	Skipped []Gap `json:"skipped,omitempty"`
}

// Salvage records that a partition had no leader, and which replica it was copied from instead. Acknowledged records
// from the partition's End onwards are missing from the export.
type Salvage struct {
	Broker  protocol.BrokerID `json:"broker"`
	Epoch   protocol.Epoch    `json:"epoch"`   // latest epoch that the replica had applied
	Applied uint64            `json:"applied"` // Raft index
	// Selected reports that the replica was chosen with ExportOptions.Replica. The partition may have had a leader with
	// different records.
	Selected bool `json:"selected,omitempty"`
	// Directory is the partition directory that `trunklined salvage` read; the partition's gaps are then damage. It is
	// empty if a running broker served the records.
	Directory string `json:"directory,omitempty"`
	// EndKnown reports that the replica in Directory had no records from the partition's End onwards.
	EndKnown bool `json:"end_known,omitempty"`
}

// selected returns the broker whose replica was asked for, or 0. s may be nil.
func (s *Salvage) selected() protocol.BrokerID {
	if s == nil || !s.Selected {
		return 0
	}
	return s.Broker
}

// Gap is a range of offsets without records.
type Gap struct {
	From protocol.Offset `json:"from"`
	To   protocol.Offset `json:"to"` // first offset after the gap
}

func gapsOf(skipped protocol.Gaps) (gaps []Gap) {
	for _, g := range skipped {
		gaps = append(gaps, Gap{g.From, g.To})
	}
	return gaps
}

// hasHoles reports whether the batches of a complete partition cover offsets that have no record.
func (p *Partition) hasHoles() bool {
	covered := p.End - p.Start
	for _, g := range p.Gaps {
		covered -= g.To - g.From
	}
	return p.Chunks > 0 && p.Records < uint64(covered)
}

// Cursor is a subscription's position on one partition: the offset of its first unacknowledged record.
type Cursor struct {
	Subscription string             `json:"subscription"`
	Partition    protocol.Partition `json:"partition"`
	Offset       protocol.Offset    `json:"offset"`
	// Shared is nil if the subscription is exclusive or an older release wrote the export.
	Shared *Policy `json:"shared,omitempty"`
	Lost   bool    `json:"lost,omitempty"` // a salvage found only the policy, so Offset is 0

	Filter client.SubscriptionFilter `json:"filter,omitempty"`
}

// Records returns the number of records in the export.
func (m *Manifest) Records() uint64 {
	var n uint64
	for i := range m.Partitions {
		n += m.Partitions[i].Records
	}
	return n
}

// Bytes returns the total size of the partition files.
func (m *Manifest) Bytes() int64 {
	var n int64
	for i := range m.Partitions {
		n += m.Partitions[i].Bytes
	}
	return n
}

func (m *Manifest) header(p protocol.Partition) (fileHeader, error) {
	id, err := exportID(m.ID)
	return fileHeader{export: id, partition: p}, err
}

func exportID(s string) (uint64, error) {
	var id uint64
	if n, err := fmt.Sscanf(s, "%016x", &id); n != 1 || err != nil || len(s) != 16 {
		return 0, fmt.Errorf("export ID %q is not 16 hexadecimal digits", s)
	}
	return id, nil
}

// load reads a plan or manifest, and refuses one that is inconsistent.
func load(path string) (*Manifest, error) {
	var m Manifest
	if err := readSealed(path, topicFormat, &m); err != nil {
		return nil, err
	}
	if err := m.check(); err != nil {
		return nil, &DamageError{File: path, Err: err}
	}
	return &m, nil
}

func (m *Manifest) check() error {
	if _, err := exportID(m.ID); err != nil {
		return err
	}
	if !protocol.ValidName(m.Topic.Name) {
		return fmt.Errorf("topic name %q", m.Topic.Name)
	}
	for i, p := range m.Partitions {
		switch {
		case int64(p.Partition) >= int64(m.Topic.Partitions):
			return fmt.Errorf("partition %d does not exist: the topic has %d", p.Partition, m.Topic.Partitions)
		case i > 0 && p.Partition <= m.Partitions[i-1].Partition:
			return fmt.Errorf("partition %d is listed after %d", p.Partition, m.Partitions[i-1].Partition)
		case p.File != fileName(p.Partition):
			return fmt.Errorf("the file of partition %d is called %q", p.Partition, p.File)
		case p.End < p.Start:
			return fmt.Errorf("partition %d ends at offset %d, below its start %d", p.Partition, p.End, p.Start)
		}
	}
	return nil
}

func fileName(p protocol.Partition) string { return fmt.Sprintf("partition-%05d.batches", p) }

// Verify reads an entire export, without a cluster, and returns its manifest. If any byte differs from what the export
// wrote, it returns a [*DamageError]. For an unfinished export it returns [ErrIncomplete].
func Verify(dir string) (*Manifest, error) {
	m, err := load(filepath.Join(dir, manifestFile))
	if err != nil {
		if _, planned := os.Stat(filepath.Join(dir, planFile)); errors.Is(err, os.ErrNotExist) && planned == nil {
			err = ErrIncomplete
		}
		return nil, fmt.Errorf("verify %s: %w", dir, err)
	}
	for _, want := range m.Partitions {
		got := want
		if err := m.survey(dir, &got); err != nil {
			return nil, fmt.Errorf("verify %s: %w", dir, err)
		}
		if err := want.same(&got); err != nil {
			return nil, fmt.Errorf("verify %s: %w", dir, &DamageError{File: filepath.Join(dir, want.File), Err: err})
		}
	}
	return m, nil
}

// same compares a partition's entry in the manifest with what was read. The hash covers all but the gap at the end.
func (p *Partition) same(got *Partition) error {
	switch {
	case p.Bytes != got.Bytes:
		return fmt.Errorf("found %d bytes in %d chunks, but the manifest says %d in %d", got.Bytes, got.Chunks, p.Bytes, p.Chunks)
	case p.SHA256 != got.SHA256:
		return fmt.Errorf("its SHA-256 is %s, the manifest says %s", got.SHA256, p.SHA256)
	case p.Records != got.Records || p.Chunks != got.Chunks || !slices.Equal(p.Gaps, got.Gaps):
		return fmt.Errorf("found %d records in %d chunks with gaps %v, but the manifest says %d in %d with %v",
			got.Records, got.Chunks, got.Gaps, p.Records, p.Chunks, p.Gaps)
	}
	return nil
}

// survey reads the file of a partition and fills in what it finds. Start and End change only if the records extend
// beyond them.
func (m *Manifest) survey(dir string, p *Partition) error {
	path := filepath.Join(dir, p.File)
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	want, err := m.header(p.Partition)
	if err != nil {
		return err
	}
	hash := sha256.New()
	in, err := newReader(path, io.TeeReader(f, hash), want)
	if err != nil {
		return err
	}
	p.Chunks, p.Records, p.Gaps = 0, 0, nil
	next := p.Start
	for {
		c, err := in.chunk()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if c.first > next {
			p.Gaps = append(p.Gaps, Gap{From: next, To: c.first})
		} else if p.Chunks == 0 {
			p.Start = c.first // the batch that holds the oldest record begins before it
		}
		p.Chunks++
		for _, n := range c.counts {
			p.Records += n
		}
		next = c.next()
	}
	if next < p.End {
		p.Gaps = append(p.Gaps, Gap{From: next, To: p.End})
	}
	p.End = max(next, p.End)
	p.Bytes, p.SHA256 = in.pos, hex.EncodeToString(hash.Sum(nil))
	return nil
}
