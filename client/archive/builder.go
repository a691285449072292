package archive

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// Builder writes an export from batches that do not come from a cluster, one partition at a time. After each partition
// the export is complete and can be verified and imported.
type Builder struct {
	dir      string
	Manifest *Manifest
}

// NewBuilder starts an export of a topic in dir. If dir holds a complete export of the same topic, the builder adds to
// it and keeps its shape. Any other export there results in [ErrOtherExport] or [ErrIncomplete]. An empty cluster name
// matches any cluster.
func NewBuilder(dir, cluster string, topic Shape) (*Builder, error) {
	m, err := Verify(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !exists(filepath.Join(dir, manifestFile)):
		m = &Manifest{ID: fmt.Sprintf("%016x", rand.Uint64()), Cluster: cluster, Topic: topic, Begun: time.Now().UTC().Truncate(time.Second)}
	case err != nil:
		return nil, err
	case !m.isOf(cluster, topic.ID):
		return nil, fmt.Errorf("%s: %w: it is for topic %q with ID %d in cluster %q", dir, ErrOtherExport, m.Topic.Name, m.Topic.ID, m.Cluster)
	}
	return &Builder{dir: dir, Manifest: m}, createDir(dir)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// Has reports whether the export holds a partition.
func (b *Builder) Has(p protocol.Partition) bool {
	return slices.ContainsFunc(b.Manifest.Partitions, func(have Partition) bool { return have.Partition == p })
}

// Extent describes a partition's range, as known to its source after all batches have been read.
type Extent struct {
	Start, End protocol.Offset // offsets in this range that no batch covers become gaps
	Skipped    protocol.Gaps
	Cursors    map[string]protocol.Offset
	Salvaged   *Salvage
	Policies   map[string]Policy // of the shared subscriptions, whether or not they have a cursor
	Snapshots  map[string][]byte // see Queue
	Groups     []GroupOffset     // those that the export already has are kept
	Omitted    []string          // see Manifest.Omitted
}

// Add writes a partition that the export does not contain yet. The read function must pass the batches to add in offset
// order. A partition number beyond the topic's shape extends the shape.
func (b *Builder) Add(p protocol.Partition, read func(add func(*batch.Header, []byte) error) (Extent, error)) (*Partition, error) {
	return b.AddFrom(p, 0, read)
}

// AddFrom is like [Builder.Add], but leaves out the records of the first batch that lie below start.
func (b *Builder) AddFrom(p protocol.Partition, start protocol.Offset, read func(add func(*batch.Header, []byte) error) (Extent, error)) (*Partition, error) {
	m, path := b.Manifest, filepath.Join(b.dir, fileName(p))
	if b.Has(p) {
		return nil, fmt.Errorf("%s: %w: it already has partition %d", b.dir, ErrOtherExport, p)
	}
	h, err := m.header(p)
	if err != nil {
		return nil, err
	}
	// An interrupted run may have read another source.
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	w, err := openWriter(path, h, 0, false)
	if err != nil {
		return nil, err
	}
	e, err := read(func(h *batch.Header, data []byte) error { return w.addFrom(start, *h, data) })
	if err = errors.Join(err, w.close()); err != nil {
		return nil, err
	}
	part := Partition{Partition: p, File: fileName(p), Start: e.Start, End: e.End, Salvaged: e.Salvaged, Skipped: gapsOf(e.Skipped)}
	if err := m.survey(b.dir, &part); err != nil {
		return nil, err
	}
	m.Topic.Partitions = max(m.Topic.Partitions, int(p)+1)
	m.Partitions = append(m.Partitions, part)
	slices.SortFunc(m.Partitions, func(a, b Partition) int { return cmp.Compare(a.Partition, b.Partition) })
	for name, offset := range e.Cursors {
		c := Cursor{Subscription: name, Partition: p, Offset: offset}
		if policy, shared := e.Policies[name]; shared {
			c.Shared = &policy
		}
		m.Subscriptions = append(m.Subscriptions, c)
	}
	for name, policy := range e.Policies {
		if _, known := e.Cursors[name]; !known {
			m.Subscriptions = append(m.Subscriptions, Cursor{Subscription: name, Partition: p, Shared: &policy, Lost: true})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(e.Snapshots)) {
		m.Queues = append(m.Queues, Queue{name, p, e.Snapshots[name]})
	}
	m.addGroups(e.Groups)
	m.Omitted = append(m.Omitted, e.Omitted...)
	slices.SortFunc(m.Subscriptions, func(a, b Cursor) int {
		return cmp.Or(cmp.Compare(a.Subscription, b.Subscription), cmp.Compare(a.Partition, b.Partition))
	})
	return &part, writeSealed(filepath.Join(b.dir, manifestFile), topicFormat, m)
}

// Losses returns one line for each loss in a partition that was salvaged from a directory.
func (p *Partition) Losses() string {
	var text strings.Builder
	for _, g := range p.Gaps {
		fmt.Fprintf(&text, "partition %d: offsets %d to %d are missing\n", p.Partition, g.From, g.To-1)
	}
	if p.Salvaged != nil && !p.Salvaged.EndKnown {
		fmt.Fprintf(&text, "partition %d: offsets from %d on, if there were any, are missing: the Raft log could not be replayed\n", p.Partition, p.End)
	}
	return text.String()
}

// isOf reports whether the manifest describes a topic. An empty name, on either side, matches any cluster.
func (m *Manifest) isOf(cluster string, topic protocol.TopicID) bool {
	sameCluster := cluster == "" || m.Cluster == "" || m.Cluster == cluster
	return topic != 0 && m.Topic.ID == topic && sameCluster
}
