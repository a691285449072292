package console

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// inTurn is how many topics that are not on somebody's page are asked again with each request, surveying how many at a time.
	inTurn, surveying = 20, 32
	// patience is how long a topic is waited for: one that lacks a leader takes seconds, and must not hold up the others.
	patience = time.Second
)

// survey knows the subscriptions of all topics. Brokers tell them topic by topic, so it keeps the last answers, and has the topics that
// somebody looks at asked each time and the others in turn.
type survey struct {
	lag  func(ctx context.Context, topic string) ([]subscriptionRow, error)
	room chan struct{} // one element for each topic that is being asked in turn

	mu     sync.Mutex
	topics map[protocol.TopicID]*surveyed
}

// surveyed is one topic. Its fields are guarded by survey.mu.
type surveyed struct {
	name  string
	asked time.Time     // last; zero: never
	done  chan struct{} // closed with the answer; nil: nobody asks now
	known bool          // rows and err are an answer
	rows  []subscriptionRow
	err   error
}

// follow takes the topics that there are, and returns what is known of each.
func (s *survey) follow(topics []client.Topic) []*surveyed {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.topics
	s.topics = make(map[protocol.TopicID]*surveyed, len(topics))
	out := make([]*surveyed, len(topics))
	for i, t := range topics {
		if out[i] = before[t.ID]; out[i] == nil {
			out[i] = &surveyed{name: t.Name}
		}
		s.topics[t.ID] = out[i]
	}
	return out
}

// renew asks the watched ones of some topics, those that were never asked, and some of the others. It waits for all but these last.
func (s *survey) renew(ctx context.Context, topics []*surveyed, watched map[string]bool) {
	awaited := map[chan struct{}]time.Time{}
	s.mu.Lock()
	others := 0
	for _, t := range slices.SortedFunc(slices.Values(topics), func(a, b *surveyed) int { return a.asked.Compare(b.asked) }) {
		needed := watched[t.name] || !t.known
		if t.done == nil && time.Since(t.asked) > fresh && (needed || others < inTurn) {
			t.asked, t.done = time.Now(), make(chan struct{})
			go s.ask(context.WithoutCancel(ctx), t, watched[t.name])
			if !needed {
				others++
			}
		}
		if needed && t.done != nil {
			awaited[t.done] = t.asked.Add(patience)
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

func (s *survey) ask(ctx context.Context, t *surveyed, atOnce bool) {
	if !atOnce {
		s.room <- struct{}{}
		defer func() { <-s.room }()
	}
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	rows, err := s.lag(ctx, t.name)
	s.mu.Lock()
	defer s.mu.Unlock()
	close(t.done)
	t.done, t.known, t.rows, t.err = nil, true, rows, err
}

// read returns copies, which nothing changes.
func (s *survey) read(topics []*surveyed) []surveyed {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]surveyed, len(topics))
	for i, t := range topics {
		out[i] = *t
	}
	return out
}
