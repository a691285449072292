package console

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// backgroundRefreshes is how many topics that are not on screen are refreshed with each request, and
	// maxConcurrentFetches how many at a time.
	backgroundRefreshes, maxConcurrentFetches = 20, 32
	// lagTimeout is how long a topic is waited for: one that lacks a leader takes seconds, and must not hold up the others.
	lagTimeout = time.Second
)

// lagPoller caches the subscriptions of all topics, because brokers report them one topic at a time. Topics that are on
// screen are refreshed with every request, and the others round-robin.
type lagPoller struct {
	lag   func(ctx context.Context, topic string) ([]subscriptionRow, error)
	slots chan struct{} // one element for each topic that is being asked in turn

	mu     sync.Mutex
	topics map[protocol.TopicID]*topicLag
}

// topicLag is one topic. Its fields are guarded by lagPoller.mu.
type topicLag struct {
	name  string
	asked time.Time     // last; zero: never
	done  chan struct{} // closed with the answer; nil: nobody asks now
	known bool          // rows and err are an answer
	rows  []subscriptionRow
	err   error
}

// track takes the topics that there are, and returns what is known of each.
func (s *lagPoller) track(topics []client.Topic) []*topicLag {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.topics
	s.topics = make(map[protocol.TopicID]*topicLag, len(topics))
	out := make([]*topicLag, len(topics))
	for i, t := range topics {
		if out[i] = before[t.ID]; out[i] == nil {
			out[i] = &topicLag{name: t.Name}
		}
		s.topics[t.ID] = out[i]
	}
	return out
}

// refresh asks the watched ones of some topics, those that were never asked, and some of the others. It waits for all but these last.
func (s *lagPoller) refresh(ctx context.Context, topics []*topicLag, watched map[string]bool) {
	awaited := map[chan struct{}]time.Time{}
	s.mu.Lock()
	others := 0
	for _, t := range slices.SortedFunc(slices.Values(topics), func(a, b *topicLag) int { return a.asked.Compare(b.asked) }) {
		needed := watched[t.name] || !t.known
		if t.done == nil && time.Since(t.asked) > cacheTTL && (needed || others < backgroundRefreshes) {
			t.asked, t.done = time.Now(), make(chan struct{})
			go s.fetch(context.WithoutCancel(ctx), t, watched[t.name])
			if !needed {
				others++
			}
		}
		if needed && t.done != nil {
			awaited[t.done] = t.asked.Add(lagTimeout)
		}
	}
	s.mu.Unlock()
	for done, until := range awaited {
		select {
		case <-done:
		case <-time.After(time.Until(until)):
		case <-ctx.Done():
		}
	}
}

func (s *lagPoller) fetch(ctx context.Context, t *topicLag, atOnce bool) {
	if !atOnce {
		s.slots <- struct{}{}
		defer func() { <-s.slots }()
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	rows, err := s.lag(ctx, t.name)
	s.mu.Lock()
	defer s.mu.Unlock()
	close(t.done)
	t.done, t.known, t.rows, t.err = nil, true, rows, err
}

// read returns copies, which nothing changes.
func (s *lagPoller) read(topics []*topicLag) []topicLag {
	s.mu.Lock()
	defer s.mu.Unlock()
	return xslices.Map(topics, func(t *topicLag) topicLag { return *t })
}
