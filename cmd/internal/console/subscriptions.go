package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

type subscriptionList struct {
	Total         int               `json:"total"` // that match, on all pages
	Subscriptions []subscriptionRow `json:"subscriptions"`
	Pending       int               `json:"pending_topics"`    // that have not answered yet: their subscriptions are missing
	Incomplete    []string          `json:"incomplete_topics"` // of which a leader is missing or slow: their figures are old, or lack partitions
}

type subscriptionRow struct {
	Topic        string    `json:"topic"`
	Subscription string    `json:"subscription"`
	Shared       bool      `json:"shared"`
	Group        bool      `json:"group,omitempty"` // it is a Kafka consumer group
	Lag          uint64    `json:"lag"`             // messages that are not done
	OldestMS     int64     `json:"oldest_ms"`       // since the first of them was published; 0: there is none, or it is not known
	Consumers    []string  `json:"consumers"`
	Active       int       `json:"active"`               // partitions that a consumer has
	Partitions   []lagRow  `json:"partitions,omitempty"` // only in the list of one topic
	Queue        *queueRow `json:"queue"`                // null: it is exclusive
	DonePerS     *float64  `json:"done_in_s"`            // acknowledged a second

	DeadLetterTopic string  `json:"dead_letter_topic"`
	DeadLetters     *uint64 `json:"dead_letters"` // records in that topic that were not resent; null: there is none that can be seen
}

type lagRow struct {
	Partition protocol.Partition `json:"partition"`
	Cursor    protocol.Offset    `json:"cursor"`
	Lag       uint64             `json:"lag"`
	OldestMS  int64              `json:"oldest_ms"`
	Consumer  string             `json:"consumer"`
}

// queueRow counts the messages of a shared subscription.
type queueRow struct {
	Waiting    uint64 `json:"waiting"`
	Leased     uint64 `json:"leased"` // held by workers
	Delayed    uint64 `json:"delayed"`
	Letters    uint64 `json:"unsent_letters"` // dead letters and receipts
	ParkedKeys int    `json:"parked_keys"`
	Attempts   int    `json:"most_attempts"`
}

func listSubscriptions(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	from, err := intParam(r, "from", 0)
	if err != nil {
		return nil, err
	}
	all, err := s.topics(ctx)
	if err != nil {
		return nil, err
	}
	topics, watched, one := s.lagPoller.track(all), map[string]bool{}, r.FormValue("topic")
	if one != "" {
		topics, watched[one] = slices.DeleteFunc(topics, func(t *topicLag) bool { return t.name != one }), true
		if len(topics) == 0 {
			return nil, protocol.Errorf(protocol.CodeTopicNotFound, "no topic %q", one)
		}
	}
	before := newSubscriptionList(s.lagPoller.read(topics), searchMatcher(r), from)
	for _, row := range before.Subscriptions {
		watched[row.Topic] = true
	}
	deadLetters := map[string]*uint64{}
	var both sync.WaitGroup // each waits for a broker that is dead
	both.Go(func() { s.countDeadLetters(ctx, before.Subscriptions, deadLetters) })
	s.lagPoller.refresh(ctx, topics, watched)
	both.Wait()

	out := newSubscriptionList(s.lagPoller.read(topics), searchMatcher(r), from)
	s.countDeadLetters(ctx, out.Subscriptions, deadLetters)
	for i := range out.Subscriptions {
		row := &out.Subscriptions[i]
		if row.DeadLetters = deadLetters[row.DeadLetterTopic]; one == "" {
			row.Partitions = nil
		}
	}
	return out, nil
}

func newSubscriptionList(topics []topicLag, matches func(...string) bool, from int) subscriptionList {
	out := subscriptionList{Subscriptions: []subscriptionRow{}, Incomplete: []string{}}
	for _, t := range topics {
		for _, row := range t.rows {
			if matches(row.Topic, row.Subscription) {
				out.Subscriptions = append(out.Subscriptions, row)
			}
		}
		switch {
		case !t.known:
			out.Pending++
		case errors.Is(t.err, client.ErrTopicNotFound), errors.Is(t.err, client.ErrForbidden): // it is about to leave the list
		case t.err != nil, len(t.rows) > 0 && t.done != nil && time.Since(t.asked) >= lagTimeout:
			out.Incomplete = append(out.Incomplete, t.name)
		}
	}
	out.Total, out.Subscriptions = len(out.Subscriptions), page(out.Subscriptions, from)
	return out
}

// countDeadLetters adds to deadLetters the counts that it lacks for the dead-letter topics of rows.
func (s *pooledClient) countDeadLetters(ctx context.Context, rows []subscriptionRow, deadLetters map[string]*uint64) {
	missing := map[string]bool{}
	for _, row := range rows {
		if _, counted := deadLetters[row.DeadLetterTopic]; !counted && row.DeadLetterTopic != "" {
			missing[row.DeadLetterTopic] = true
		}
	}
	names := slices.Collect(maps.Keys(missing))
	// Each of these calls waits for a dead broker. One after another, they would leave the page more than two seconds behind.
	unsent := make([]uint64, len(names))
	var all sync.WaitGroup
	for i, name := range names {
		all.Go(func() { unsent[i] = s.notResent(ctx, name) })
	}
	topics := s.topicRows(ctx, names)
	all.Wait()
	for i, t := range topics {
		if deadLetters[t.Name] = nil; t.Error == "" {
			deadLetters[t.Name] = new(min(t.Records, unsent[i]))
		}
	}
}

// notResent counts the records of a dead-letter topic that were not sent back. It returns math.MaxUint64 if none was
// sent back, or if the leaders do not answer in time.
func (s *pooledClient) notResent(ctx context.Context, topic string) uint64 {
	ctx, cancel := context.WithTimeout(ctx, lagTimeout)
	defer cancel()
	lags, err := s.client.Admin().Lag(ctx, topic)
	for _, l := range lags {
		if err == nil && l.Subscription == protocol.ResendSubscription {
			return l.Records
		}
	}
	return math.MaxUint64
}

// subscriptions returns those of a topic and its consumer groups. If leaders are missing, it returns what the others report
// with an error.
func (s *pooledClient) subscriptions(ctx context.Context, topic string) (rows []subscriptionRow, _ error) {
	var groups []client.SubscriptionLag
	var groupsErr error
	var both sync.WaitGroup // each waits for a broker that is dead
	both.Go(func() { groups, groupsErr = s.groupLag(ctx, topic) })
	lag, err := s.client.Admin().Lag(ctx, topic)
	both.Wait()
	for _, l := range append(lag, groups...) {
		rows = append(rows, s.subscriptionRow(topic, l))
	}
	return rows, cmp.Or(err, groupsErr)
}

// coordinatorTimeout is how long the coordinators of groups are waited for. It is below lagTimeout, so that a missing one
// does not make the figures of all topics late.
const coordinatorTimeout = lagTimeout * 3 / 4

// groupLag returns the consumer groups of a topic. All topics share one request for the offsets.
func (s *pooledClient) groupLag(ctx context.Context, topic string) ([]client.SubscriptionLag, error) {
	type listed struct {
		offsets map[string][]client.GroupOffset
		missing error
	}
	all, err := cached(ctx, &s.cache, "group offsets", func(ctx context.Context) (l listed, _ error) {
		ctx, cancel := context.WithTimeout(ctx, coordinatorTimeout)
		defer cancel()
		l.offsets, l.missing = s.client.Admin().GroupOffsets(ctx, "")
		return l, nil
	})
	if err != nil {
		return nil, err
	}
	lag, err := s.client.Admin().GroupLag(ctx, topic, all.offsets[topic])
	return lag, cmp.Or(err, all.missing)
}

func (s *pooledClient) subscriptionRow(topic string, l client.SubscriptionLag) subscriptionRow {
	row := subscriptionRow{Topic: topic, Subscription: l.Subscription, Shared: l.Queue != nil, Group: l.Group, Lag: l.Records, OldestMS: l.Oldest.Milliseconds(),
		Consumers: append([]string{}, l.Consumers...), Active: l.Active, DeadLetterTopic: l.DeadLetterTopic}
	done := uint64(0)
	for _, p := range l.Partitions {
		row.Partitions = append(row.Partitions, lagRow{p.Partition, p.Cursor, p.Records(), p.Oldest.Milliseconds(), p.Active})
		done += uint64(p.Cursor)
	}
	if q := l.Queue; q != nil {
		row.Queue = &queueRow{q.Waiting, q.Held, q.Delayed, q.Letters, q.ParkedKeys, q.MostAttempts}
		done += q.Final
	}
	// A partition that comes back makes it another counter: its whole cursor was not done just now.
	row.DonePerS = s.cache.rate(fmt.Sprintln("done", topic, l.Subscription, l.Group, len(l.Partitions)), done)
	return row
}
