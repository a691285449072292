package console

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// cacheTTL is for how long after it was asked for an answer is good for everybody who asks the same, however long it takes.
	cacheTTL = 200 * time.Millisecond
	// A rate is averaged over about rateWindow. For infrequent requests, the window is between minRateWindow and
	// maxRateWindow.
	minRateWindow, rateWindow, maxRateWindow = 500 * time.Millisecond, 4 * time.Second, 90 * time.Second
	// maxCounters bounds the counters of which rates are known.
	maxCounters = 20_000
)

// responseCache holds a pooled client's recent responses, so that many open pages cost the cluster no more than one.
type responseCache struct {
	mu       sync.Mutex
	entries  map[string]*cacheEntry // that are fresh
	counters map[string][]sample

	lastTransactions atomic.Pointer[listedTransactions]
}

// cacheEntry is an answer, or one that is being made.
type cacheEntry struct {
	ready chan struct{} // closed when the rest is there
	out   any
	err   error
}

// sample is the state of some counters at a time.
type sample struct {
	at     time.Time
	counts []uint64
}

// cached returns a fresh response from the cache, or computes one. The computation finishes even if its caller gives
// up.
func cached[T any](ctx context.Context, m *responseCache, name string, look func(context.Context) (T, error)) (T, error) {
	m.mu.Lock()
	v := m.entries[name]
	if v == nil {
		v = &cacheEntry{ready: make(chan struct{})}
		if m.entries == nil {
			m.entries = map[string]*cacheEntry{}
		}
		m.entries[name] = v
		time.AfterFunc(cacheTTL, func() { m.drop(name, v) })
		go func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
			defer cancel()
			v.out, v.err = look(ctx)
			close(v.ready)
		}()
	}
	m.mu.Unlock()
	var none T
	select {
	case <-v.ready:
	case <-ctx.Done():
		return none, ctx.Err()
	}
	if v.err != nil {
		return none, v.err
	}
	return v.out.(T), nil
}

func (m *responseCache) drop(name string, v *cacheEntry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.entries[name] == v {
		delete(m.entries, name)
	}
}

// invalidate drops all answers, so that whoever has changed something sees it.
func (m *responseCache) invalidate() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.entries)
}

// rates takes the newest counts and returns how much each grows in a second, nil while that is not known. If one has shrunk, they were reset.
func (m *responseCache) rates(name string, counts ...uint64) []float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if m.counters == nil || len(m.counters) > maxCounters {
		m.counters = map[string][]sample{}
	}
	old := m.counters[name]
	if len(old) > 0 && !slices.EqualFunc(old[len(old)-1].counts, counts, func(was, is uint64) bool { return was <= is }) {
		old = nil
	}
	for len(old) > 0 && now.Sub(old[0].at) > maxRateWindow || len(old) > 1 && now.Sub(old[1].at) >= rateWindow {
		old = old[1:]
	}
	m.counters[name] = append(old, sample{now, counts})
	if len(old) == 0 || now.Sub(old[0].at) < minRateWindow {
		return nil
	}
	return perSecond(old[0], sample{now, counts})
}

func perSecond(before, now sample) []float64 {
	rates := make([]float64, len(now.counts))
	for i, n := range now.counts {
		rates[i] = float64(n-before.counts[i]) / now.at.Sub(before.at).Seconds()
	}
	return rates
}

// rate is rates for one counter.
func (m *responseCache) rate(name string, count uint64) *float64 {
	if r := m.rates(name, count); r != nil {
		return &r[0]
	}
	return nil
}
