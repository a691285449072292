// Package pause finds out for how long something stood still while somebody waited for it.
//
// It reads no clock. A Meter is safe for concurrent use; its memory grows by one entry a gap of at least minGap.
package pause

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// minGap is the shortest gap that is kept; shorter ones are the ordinary distance between batches.
const minGap = 5 * time.Millisecond

// Gap is a time without an answer on a partition while records were waiting for one.
type Gap struct {
	Partition int32
	From, To  time.Time
}

// Meter records the gaps of each partition. Its queries see only gaps that have ended; use At to include the others.
type Meter struct {
	partitions sync.Map // from int32 to *partition, so that the senders of different partitions share no lock
}

type partition struct {
	mu          sync.Mutex
	last        time.Time // newest answer, or when the partition became busy
	outstanding int       // negative: answers seen before what they answer
	gaps        []Gap     // append-only
}

// New returns a meter that has seen nothing.
func New() *Meter { return &Meter{} }

func (m *Meter) partition(part int32) *partition {
	p, ok := m.partitions.Load(part)
	if !ok {
		p, _ = m.partitions.LoadOrStore(part, &partition{})
	}
	return p.(*partition)
}

// Sent notes that a record waits on a partition.
func (m *Meter) Sent(part int32, now time.Time) {
	p := m.partition(part)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.outstanding <= 0 && now.After(p.last) {
		p.last = now
	}
	p.outstanding++
}

// Answered notes an answer. It may come before its Sent, where two observers report.
func (m *Meter) Answered(part int32, now time.Time) {
	p := m.partition(part)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.outstanding > 0 && now.Sub(p.last) >= minGap {
		p.gaps = append(p.gaps, Gap{part, p.last, now})
	}
	if now.After(p.last) {
		p.last = now
	}
	p.outstanding--
}

// Abandoned notes that a record no longer waits. The gap continues for the other records.
func (m *Meter) Abandoned(part int32) {
	p := m.partition(part)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outstanding--
}

// At returns a snapshot for queries, in which the gaps that are still open end now.
func (m *Meter) At(now time.Time) *Meter {
	snapshot := New()
	for _, part := range m.Partitions() {
		p := m.partition(part)
		p.mu.Lock()
		gaps := slices.Clip(p.gaps)
		if p.outstanding > 0 {
			gaps = append(gaps, Gap{part, p.last, now})
		}
		p.mu.Unlock()
		snapshot.partition(part).gaps = gaps
	}
	return snapshot
}

// Partitions returns the numbers of the partitions that the meter has seen, in no order.
func (m *Meter) Partitions() (all []int32) {
	for part := range m.partitions.Range {
		all = append(all, part.(int32))
	}
	return all
}

func (m *Meter) each(parts []int32, visit func(Gap)) {
	for _, part := range parts {
		p := m.partition(part)
		p.mu.Lock()
		gaps := p.gaps
		p.mu.Unlock()
		for _, g := range gaps {
			visit(g)
		}
	}
}

// Longest returns the longest gap of the partitions that overlaps [from, to], in its whole length.
func (m *Meter) Longest(parts []int32, from, to time.Time) (longest time.Duration) {
	m.each(parts, func(g Gap) {
		if g.To.After(from) && g.From.Before(to) {
			longest = max(longest, g.To.Sub(g.From))
		}
	})
	return longest
}

// Within returns the longest part of any gap that lies in [from, to].
func (m *Meter) Within(from, to time.Time) (longest time.Duration) {
	m.each(m.Partitions(), func(g Gap) {
		longest = max(longest, min(g.To.Sub(from), to.Sub(from))-max(g.From.Sub(from), 0))
	})
	return longest
}

// Longer returns up to n of the longest gaps that lasted at least d, ordered by their beginning.
func (m *Meter) Longer(d time.Duration, n int) (all []Gap) {
	m.each(m.Partitions(), func(g Gap) {
		if g.To.Sub(g.From) >= d {
			all = append(all, g)
		}
	})
	slices.SortFunc(all, func(a, b Gap) int { return cmp.Compare(b.To.Sub(b.From), a.To.Sub(a.From)) })
	all = all[:min(len(all), n)]
	slices.SortFunc(all, func(a, b Gap) int { return cmp.Or(a.From.Compare(b.From), cmp.Compare(a.Partition, b.Partition)) })
	return all
}

// Stats are percentiles in milliseconds.
type Stats struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
	Max float64 `json:"max"`
}

// Of uses the nearest rank: with few values p99 is the greatest.
func Of(values []time.Duration) Stats {
	if len(values) == 0 {
		return Stats{}
	}
	sorted := slices.Clone(values)
	slices.Sort(sorted)
	rank := func(q float64) float64 {
		i := int(q*float64(len(sorted))+0.999999) - 1
		return Millis(sorted[min(max(i, 0), len(sorted)-1)])
	}
	return Stats{P50: rank(0.50), P99: rank(0.99), Max: rank(1)}
}

// Millis returns d in milliseconds, as results report it: with a precision of one microsecond.
func Millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
