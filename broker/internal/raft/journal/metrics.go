package journal

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
)

// metrics counts for the whole journal.
type metrics struct {
	*metric.Set
	saves      prometheus.Counter
	syncs      prometheus.Histogram
	bytes      prometheus.Counter
	relocated  prometheus.Counter
	cacheReads prometheus.Counter
	fileReads  prometheus.Counter
}

func newMetrics(j *Journal) *metrics {
	set := &metric.Set{Prefix: "trunkline_journal_"}
	set.GaugeFunc("files", "Files of the Raft journal that hold records.",
		func() float64 { return j.sum(func(int64) float64 { return 1 }) })
	set.GaugeFunc("live_bytes", "Bytes of the Raft journal that are needed.",
		func() float64 { return j.sum(func(live int64) float64 { return float64(live) }) })
	return &metrics{
		Set:   set,
		saves: set.Counter("saves_total", "Calls that save what a Raft step worker has."),
		syncs: set.Histogram("sync_seconds", "Time that one sync of the Raft journal took.",
			prometheus.ExponentialBuckets(0.0001, 2, 16)),
		bytes:      set.Counter("written_bytes_total", "Bytes written to the Raft journal, padding included."),
		relocated:  set.Counter("relocated_bytes_total", "Bytes copied forward to free a file."),
		cacheReads: set.Counter("cache_reads_total", "Reads of entries that memory answered."),
		fileReads:  set.Counter("file_reads_total", "Reads of entries that went to a file."),
	}
}

// sum adds up over the files of all WALs.
func (j *Journal) sum(of func(live int64) float64) float64 {
	total := 0.0
	for _, w := range j.wals {
		w.index.mu.RLock()
		for _, f := range w.files {
			total += of(f.live)
		}
		for _, f := range w.index.bulk {
			total += of(f.live)
		}
		w.index.mu.RUnlock()
	}
	return total
}

func (m *metrics) wrote(bytes int64) { m.bytes.Add(float64(bytes)) }

// syncing begins to time one sync.
func (m *metrics) syncing() (done func()) {
	begun := time.Now()
	return func() { m.syncs.Observe(time.Since(begun).Seconds()) }
}
