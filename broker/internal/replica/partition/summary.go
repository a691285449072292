package partition

import (
	"cmp"
	"maps"
	"slices"
	"sort"

	"github.com/trunkline/trunkline/broker/internal/replica/consistency"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Summary is what lists, metrics and comparisons need of a sleeping replica, so that none of them wakes it. It never
// changes. The zero value describes a partition that has never run.
type Summary struct {
	Epoch       protocol.Epoch
	Start, Next protocol.Offset
	// SegmentsStart is above Start if the key index has the records in between.
	SegmentsStart protocol.Offset
	AbortedFrom   protocol.Offset // all records from here on are aborted
	Skipped       protocol.Gaps
	LogBytes      uint64
	Generation    uint32
	LastAppend    int64
	Hold          wire.ImportPhase // 0 unless the partition is held

	Subscriptions []SubscriptionSummary // by name
	Times         []AppendedAt          // by offset
	Keys          *keyindex.Summary     // nil unless the partition is compacted
	Queue         *QueueUsage           // nil unless it has queue retention
	Digests       consistency.Summary
}

// SubscriptionSummary is the state of one subscription.
type SubscriptionSummary struct {
	Name   string
	Cursor state.Cursor
	Queue  *state.QueueStats // nil unless it is shared
}

// AppendedAt is the append time of a record, in Unix ms.
type AppendedAt struct {
	Offset protocol.Offset
	Millis int64
}

func (p *Partition) summarise() *Summary {
	s := Summarise(p.fsm)
	if p.queueRetention.on.Load() {
		s.Queue = new(p.QueueUsage())
	}
	return s
}

// Summarise returns all of a summary but Queue.
func Summarise(m *fsm.Machine) *Summary {
	s := &Summary{
		Skipped: m.Gaps(), LogBytes: uint64(max(0, m.LogBytes())), Generation: m.Generation(), LastAppend: m.LastAppend(),
		Digests: m.Summary(true),
	}
	if m.Held() {
		s.Hold = m.ImportPhase()
	}
	s.Epoch, _ = m.Leader()
	s.Start, s.Next = m.LogicalBounds()
	s.SegmentsStart, _ = m.Bounds()
	s.AbortedFrom = s.Start + protocol.Offset(sort.Search(int(s.Next-s.Start), func(i int) bool {
		return m.SkipAborted(s.Start+protocol.Offset(i)) >= s.Next
	}))
	if m.Compacted() {
		s.Keys = new(m.KeySummary())
	}
	// The offsets of consumer groups are not known here, so their lag is dated by the next of a few samples.
	dated := []protocol.Offset{s.Start}
	for lag := protocol.Offset(1); lag <= s.Next-s.Start; lag *= 2 {
		dated = append(dated, s.Next-lag)
	}
	cursors := m.Cursors()
	for _, name := range slices.Sorted(maps.Keys(cursors)) {
		sub := SubscriptionSummary{Name: name, Cursor: cursors[name]}
		if stats, shared := m.QueueStats(name); shared {
			sub.Queue = &stats
		}
		s.Subscriptions = append(s.Subscriptions, sub)
		dated = append(dated, s.Skipped.Skip(max(sub.Cursor.Offset, s.Start)))
	}
	slices.Sort(dated)
	for _, o := range slices.Compact(dated) {
		if millis, err := m.LogicalAppendTime(o); o < s.Next && err == nil {
			s.Times = append(s.Times, AppendedAt{o, millis})
		}
	}
	return s
}

// Bounds returns the first offset and the next one.
func (s *Summary) Bounds() (start, next protocol.Offset) { return s.Start, s.Next }

// Gaps returns the offsets that recoveries have skipped.
func (s *Summary) Gaps() protocol.Gaps { return s.Skipped }

// SkipAborted skips only the aborted records at the end of the log.
func (s *Summary) SkipAborted(o protocol.Offset) protocol.Offset {
	if o >= s.AbortedFrom {
		return max(o, s.Next)
	}
	return o
}

// Read fails, because a summary has no records.
func (s *Summary) Read(protocol.Offset, int, []byte) ([]byte, error) { return nil, fsm.ErrClosed }

// Cursors returns a copy of all cursors.
func (s *Summary) Cursors() map[string]state.Cursor {
	if len(s.Subscriptions) == 0 {
		return nil
	}
	cursors := make(map[string]state.Cursor, len(s.Subscriptions))
	for _, sub := range s.Subscriptions {
		cursors[sub.Name] = sub.Cursor
	}
	return cursors
}

// QueueStats counts the messages of a shared subscription.
func (s *Summary) QueueStats(name string) (state.QueueStats, bool) {
	i, found := slices.BinarySearchFunc(s.Subscriptions, name, func(sub SubscriptionSummary, name string) int { return cmp.Compare(sub.Name, name) })
	if !found || s.Subscriptions[i].Queue == nil {
		return state.QueueStats{}, false
	}
	return *s.Subscriptions[i].Queue, true
}

// AppendTime is exact at the cursors of subscriptions. Elsewhere it may return the time of a later record, from which
// more than half as many records are left.
func (s *Summary) AppendTime(o protocol.Offset) (int64, error) {
	i, _ := slices.BinarySearchFunc(s.Times, o, func(t AppendedAt, o protocol.Offset) int { return cmp.Compare(t.Offset, o) })
	if i == len(s.Times) {
		return 0, protocol.ErrOffsetOutOfRange
	}
	return s.Times[i].Millis, nil
}

// KeySummary is zero unless the partition is compacted.
func (s *Summary) KeySummary() (keys keyindex.Summary) {
	if s.Keys != nil {
		keys = *s.Keys
	}
	return keys
}

// QueueUsage is zero unless the partition has queue retention.
func (s *Summary) QueueUsage() (usage QueueUsage) {
	if s.Queue != nil {
		usage = *s.Queue
	}
	return usage
}

// Applied implements consistency.Replica.
func (s *Summary) Applied() uint64 { return s.Digests.Now.Index }

// Summary implements consistency.Replica.
func (s *Summary) Summary(bool) consistency.Summary { return s.Digests }

// HashAt implements consistency.Replica.
func (s *Summary) HashAt(index uint64) (consistency.Digest, bool) {
	if index == s.Digests.Milestone.Index {
		return s.Digests.Milestone.Hash, index != 0
	}
	return s.Digests.Now.Hash, index == s.Digests.Now.Index
}

// ItemAt implements consistency.Replica.
func (s *Summary) ItemAt(offset uint64) (digest consistency.Digest) {
	if offset+1 == s.Digests.Next {
		digest = s.Digests.Last
	}
	return digest
}
