package site

import (
	"maps"
	"math"
	"path/filepath"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive/promotion"
)

// quietAfter is how long a partition must not have changed before a promotion may expect the archive to have all of it.
const quietAfter = 1500 * time.Millisecond

// diskMeter measures what a promotion needs to know about a broker's disk. One goroutine uses it.
type diskMeter struct {
	Config
	last    promotion.Disk // when the replicas were last measured
	image   *meta.Image    // from which last.Copies was computed
	changes map[uint64]change
}

// change is the latest one that was seen in a replica.
type change struct {
	applied uint64
	at      time.Time
	bytes   int64
}

// measure reads the directories of the replicas only if the free space has changed noticeably. It returns the last
// result if that space is unknown.
func (m *diskMeter) measure(im *meta.Image) promotion.Disk {
	dir := m.Dir.File("partitions")
	volume, err := m.FS.Space(dir)
	if err != nil {
		return m.last
	}
	now := m.last
	now.Free = max(0, int64(min(volume.Free, math.MaxInt64/2))-m.DiskReserve)
	if m.image == nil || !now.Resembles(m.last) {
		now.Used = 0
		for _, replica := range storefs.Glob(m.FS, dir, "[0-9]*") {
			now.Used += sizeOf(m.FS, replica)
		}
		m.last = now
	}
	if im != m.image {
		m.image, m.last.Copies = im, averageCopies(im)
	}
	// In between, the replicas have presumably taken what the disk has lost.
	now.Used, now.Copies = max(0, m.last.Used+m.last.Free-now.Free), m.last.Copies
	return now
}

// sizeOf skips what it cannot read, such as the files that are deleted meanwhile.
func sizeOf(fsys storefs.FS, dir string) (size int64) {
	entries, _ := fsys.ReadDir(dir)
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if e.IsDir() {
			size += sizeOf(fsys, path)
		} else if info, err := fsys.Stat(path); err == nil {
			size += info.Size()
		}
	}
	return size
}

// averageCopies rounds up to a quarter, so that few changes of the topics cause a new report.
func averageCopies(im *meta.Image) float64 {
	replicas, partitions := 0, 0
	for _, t := range im.Topics() {
		for _, p := range t.Partitions {
			replicas, partitions = replicas+len(p.Replicas), partitions+1
		}
	}
	if partitions == 0 {
		return float64(len(im.Meta.Replicas))
	}
	return math.Ceil(4*float64(replicas)/float64(partitions)) / 4
}

// changing returns the size of the replicas that are being written, or have been since the archive fell behind.
func (m *diskMeter) changing(awake []*partition.Partition, lag time.Duration) (bytes int64) {
	seen := make(map[uint64]change, len(awake))
	maps.Copy(seen, m.changes)
	recent := func(c change) bool { return time.Since(c.at) < lag+quietAfter }
	maps.DeleteFunc(seen, func(_ uint64, c change) bool { return !recent(c) })
	for _, p := range awake {
		c := m.changes[p.Shard()]
		if applied := p.FSM().Applied(); applied != c.applied {
			c = change{applied, time.Now(), p.FSM().LogBytes()}
		}
		seen[p.Shard()] = c
	}
	m.changes = seen
	for _, c := range seen {
		if recent(c) {
			bytes += c.bytes
		}
	}
	return bytes
}
