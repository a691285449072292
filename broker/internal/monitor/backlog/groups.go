package backlog

import (
	"context"
	"fmt"
	"hash/crc32"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Consumer groups share the lag metrics of subscriptions, so that dashboards and alerts cover them. Only their series
// have the label kind, which keeps a group apart from a subscription of the same name.
var (
	groupKind        = prometheus.Labels{"kind": "group"}
	descGroupRecords = prometheus.NewDesc(nameRecords, helpRecords, lagLabels, groupKind)
	descGroupOldest  = prometheus.NewDesc(nameOldest, helpOldest, lagLabels, groupKind)
)

// groupLags holds the lag of consumer groups on the partitions led here.
type groupLags struct {
	now    func() time.Time
	totals atomic.Pointer[[]subscriptionLag]
}

// Describe implements prometheus.Collector. It describes nothing, because a registry refuses two descriptions of one
// metric with different labels.
func (*groupLags) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (g *groupLags) Collect(ch chan<- prometheus.Metric) {
	if totals := g.totals.Load(); totals != nil {
		now := g.now().UnixMilli()
		for _, t := range *totals {
			t.collect(ch, descGroupRecords, descGroupOldest, now)
		}
	}
}

// pollGroups compares the groups' committed offsets with the ends of the partitions led here.
func (w *Watcher) pollGroups(ctx context.Context) {
	type place struct {
		topic     string
		partition protocol.Partition
	}
	type log struct {
		Log
		tp    protocol.TopicPartition
		dates AppendTimes
	}
	var led map[place]*log // built at the first offset, so that a cluster without groups pays nothing
	sums, positions, now := make(lagTotals), map[cursorKey]*groupPosition{}, time.Now()
	w.cfg.GroupOffsets(ctx, func(page []wire.GroupOffset) {
		if led == nil {
			led = map[place]*log{}
			for _, p := range w.cfg.Led() {
				led[place{p.Topic, p.TP.Partition}] = &log{p.Log, p.TP, AppendTimes{Log: p.Log}}
			}
		}
		for _, o := range page {
			l := led[place{o.Topic, o.Partition}]
			if l == nil {
				continue
			}
			start, next := l.Bounds()
			// Most clients commit only after a record, so a group that has caught up stays before aborted ones at the end.
			if from := l.SkipAborted(max(o.Offset, start)); from < next {
				sums.add(o.Topic, groupLabel(o.Group), l.Gaps().Count(from, next), l.dates.Of(from))
				key := cursorKey{l.tp, groupLabel(o.Group)}
				positions[key] = w.watchGroup(key, l.Log, &o, from, next, now)
			} else {
				sums.add(o.Topic, groupLabel(o.Group), 0, 0)
			}
		}
	})
	w.groups.totals.Store(new(sums.worst(MaxSeries)))
	w.positions, w.lastGroupPoll = positions, now
	w.cfg.Problems.expire(now, func(k problemKey) bool {
		return k.kind == protocol.ProblemGroupStalled && !positions[k.cursorKey].stalled()
	})
}

// groupLabel returns a group's name as a label value, which must be UTF-8 and should be short.
func groupLabel(name string) string {
	if len(name) <= protocol.MaxNameBytes && utf8.ValidString(name) {
		return name
	}
	return fmt.Sprintf("%.64q#%08x", name, crc32.ChecksumIEEE([]byte(name)))
}
