package console

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// fresh is for how long after it was asked for an answer is good for everybody who asks the same, however long it takes.
	fresh = 200 * time.Millisecond
	// A rate is the average over about rateOver, and over rateOverLeast to rateOverMost for somebody who asks now and then.
	rateOverLeast, rateOver, rateOverMost = 500 * time.Millisecond, 4 * time.Second, 90 * time.Second
	// maxCounters bounds the counters of which rates are known.
	maxCounters = 20_000
)

// memory is what a seat remembers between requests, so that many open pages cost the cluster no more than one.
type memory struct {
	mu       sync.Mutex
	views    map[string]*view // that are fresh
	counters map[string][]sample
}

// view is an answer, or one that is being made.
type view struct {
	ready chan struct{} // closed when the rest is there
	out   any
	err   error
}

// sample is the state of some counters at a time.
type sample struct {
	at     time.Time
	counts []uint64
}

// shared returns an answer that is fresh, or has one made. Whoever has it made may leave: it is made all the same.
func shared[T any](ctx context.Context, m *memory, name string, look func(context.Context) (T, error)) (T, error) {
	m.mu.Lock()
	v := m.views[name]
	if v == nil {
		v = &view{ready: make(chan struct{})}
		if m.views == nil {
			m.views = map[string]*view{}
		}
		m.views[name] = v
		time.AfterFunc(fresh, func() { m.drop(name, v) })
		go func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callLimit)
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

func (m *memory) drop(name string, v *view) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.views[name] == v {
		delete(m.views, name)
	}
}

// outdate drops all answers, so that whoever has changed something sees it.
func (m *memory) outdate() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.views)
}

// rates takes the newest counts and returns how much each grows in a second, nil while that is not known. If one has shrunk, they were reset.
func (m *memory) rates(name string, counts ...uint64) []float64 {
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
	for len(old) > 0 && now.Sub(old[0].at) > rateOverMost || len(old) > 1 && now.Sub(old[1].at) >= rateOver {
		old = old[1:]
	}
	m.counters[name] = append(old, sample{now, counts})
	if len(old) == 0 || now.Sub(old[0].at) < rateOverLeast {
		return nil
	}
	perSecond := make([]float64, len(counts))
	for i, n := range counts {
		perSecond[i] = float64(n-old[0].counts[i]) / now.Sub(old[0].at).Seconds()
	}
	return perSecond
}

// rate is rates for one counter.
func (m *memory) rate(name string, count uint64) *float64 {
	if r := m.rates(name, count); r != nil {
		return &r[0]
	}
	return nil
}
