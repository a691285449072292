package controller

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/metric"
)

// scrubber reads all segments of this broker, again and again, to find damage before a consumer does; machines
// repair what it finds. The first pass begins Config.ScrubFirst after the start, each other one ScrubEvery after
// the one before it began, or when that has ended; it reads Config.ScrubRate at most. Memory: a buffer for each of scrubbing replicas.
type scrubber struct {
	c     *Controller
	limit *rate.Limiter

	passes   prometheus.Counter
	bytes    prometheus.Counter
	progress prometheus.Gauge
}

const (
	// scrubBurst is what is read without a pause.
	scrubBurst = 1 << 20
	// scrubbing is how many replicas are scrubbed at once. One that is damaged waits for its repair, which takes round trips; the others go on.
	scrubbing = 4
)

func newScrubber(c *Controller) *scrubber {
	set := &metric.Set{Prefix: "trunkline_scrub_"} // newMetrics registers its members
	return &scrubber{
		c: c, limit: rate.NewLimiter(rate.Limit(c.cfg.ScrubRate), scrubBurst),
		passes:   set.Counter("passes_total", "Times that all segments of this broker were read and checked."),
		bytes:    set.Counter("bytes_total", "Bytes of segments that were read and checked."),
		progress: set.Gauge("progress_ratio", "How much of the present pass is done, 0 to 1, by replicas."),
	}
}

// run scrubs until ctx ends.
func (s *scrubber) run(ctx context.Context) {
	next := time.NewTimer(s.c.cfg.ScrubFirst)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-next.C:
			next.Reset(s.c.cfg.ScrubEvery)
		}
		s.pass(ctx)
	}
}

// pass scrubs what is here now. It wakes the replicas that sleep, unless they are empty.
func (s *scrubber) pass(ctx context.Context) {
	all := s.c.Hosted()
	for _, r := range s.c.sleeping() {
		if r.Summary.LogBytes > 0 || r.Summary.Keys != nil {
			all = append(all, r.tp)
		}
	}
	s.progress.Set(0)
	var g errgroup.Group
	g.SetLimit(scrubbing)
	for _, tp := range all {
		g.Go(func() error {
			defer s.c.Visit(ctx, tp)()
			if p, ok := s.c.Get(tp); ok {
				s.scrub(ctx, p.FSM())
			}
			s.progress.Add(1 / float64(len(all)))
			return ctx.Err()
		})
	}
	if g.Wait() == nil {
		s.progress.Set(1)
		s.passes.Inc()
	}
}

func (s *scrubber) scrub(ctx context.Context, m *fsm.Machine) {
	err := m.Scrub(ctx, func(bytes int) error {
		s.bytes.Add(float64(bytes))
		for ; bytes > 0; bytes -= scrubBurst {
			if err := s.limit.WaitN(ctx, min(bytes, scrubBurst)); err != nil {
				return fmt.Errorf("scrub: %w", err)
			}
		}
		return nil
	})
	if err != nil && ctx.Err() == nil && !errors.Is(err, fsm.ErrClosed) {
		s.c.log.Warn("scrub of a replica ended early", "err", err)
	}
}

// Damage returns what is damaged on this broker and not repaired yet.
func (c *Controller) Damage() []error {
	var all []error
	for _, p := range c.All() {
		for _, err := range p.FSM().Damage() {
			all = append(all, fmt.Errorf("partition %s: %w", p.TP(), err))
		}
	}
	return all
}
