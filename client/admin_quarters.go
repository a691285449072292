package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// QuarterHour is the length of the intervals of Admin.Quarters.
const QuarterHour = 15 * time.Minute

// Quarter is what all brokers together counted in a quarter of an hour. As JSON it is what `trunkline cluster quarters --json` prints.
type Quarter struct {
	Start time.Time `json:"start"` // a full quarter
	// Suspect says that something may be missing: a broker did not run for all of the quarter, its clock was set, or it is one of Missing.
	Suspect bool                `json:"suspect"`
	Missing []protocol.BrokerID `json:"missing_brokers,omitempty"` // nothing is known of what these did

	Published      uint64 `json:"published"` // records committed
	PublishedBytes uint64 `json:"published_bytes"`
	Refused        uint64 `json:"refused"`     // batches, requests and connections that were refused; not for a change of leaders
	Slow           uint64 `json:"slow"`        // batches that were acknowledged after more than a second
	Delivered      uint64 `json:"delivered"`   // records sent to consumers and workers, repeated ones too
	Redelivered    uint64 `json:"redelivered"` // messages of shared subscriptions given back for another attempt
	Failed         uint64 `json:"failed"`      // messages of shared subscriptions that expired, were rejected, or had no attempts left
	Lag            uint64 `json:"lag"`         // records that subscriptions had not acknowledged, at the most
	Takeovers      uint64 `json:"takeovers"`   // partitions that others had to take over from a leader
}

// Quarters returns what the brokers counted in the last 24 hours, the oldest quarter of an hour first. The last one goes on. Brokers that do not
// answer within two seconds are Missing.
func (a *Admin) Quarters(ctx context.Context) ([]Quarter, error) {
	answers := a.broadcast(ctx, a.brokers(), &wire.Request{ListQuarters: &wire.ListQuarters{}})
	if ctx.Err() != nil {
		return nil, fmt.Errorf("trunkline: list quarters: %w", contextErr(ctx))
	}
	books, err := map[protocol.BrokerID][]wire.Quarter{}, errEmptyResponse
	for id, ans := range answers {
		if ans.err == nil && ans.resp.ListQuarters != nil {
			books[id] = ans.resp.ListQuarters.Quarters
		} else if ans.err != nil {
			err = ans.err
		}
		if errors.Is(ans.err, ErrForbidden) {
			return nil, fmt.Errorf("trunkline: list quarters: %w", ans.err)
		}
	}
	if len(books) == 0 {
		return nil, fmt.Errorf("trunkline: list quarters: %w", a.c.closedOr(err))
	}
	return mergeQuarters(slices.Sorted(maps.Keys(answers)), books), nil
}

// mergeQuarters merges what brokers counted. One that has a quarter before, and not this one, did not run; one whose book begins later is new.
func mergeQuarters(brokers []protocol.BrokerID, books map[protocol.BrokerID][]wire.Quarter) (all []Quarter) {
	sums := map[uint64]*Quarter{}
	oldest, newest := uint64(math.MaxUint64), uint64(0)
	for _, book := range books {
		for _, q := range book {
			oldest, newest = min(oldest, q.Start), max(newest, q.Start)
		}
	}
	const quarter, day = uint64(QuarterHour / time.Second), uint64(24 * time.Hour / time.Second)
	for start := newest; start > oldest && newest-start < day; start -= quarter { // also those in which no broker ran
		sums[start] = &Quarter{Start: time.Unix(int64(start), 0)}
	}
	for _, book := range books {
		for i := range book {
			q := &book[i]
			s := sums[q.Start]
			if s == nil {
				s = &Quarter{Start: time.Unix(int64(q.Start), 0)}
				sums[q.Start] = s
			}
			s.add(q, q.Start == newest)
		}
	}
	for _, start := range slices.Sorted(maps.Keys(sums)) {
		s := sums[start]
		for _, id := range brokers {
			book, answered := books[id]
			has := func(q wire.Quarter) bool { return q.Start == start }
			if !answered || len(book) > 0 && book[0].Start < start && !slices.ContainsFunc(book, has) {
				s.Missing, s.Suspect = append(s.Missing, id), true
			}
		}
		all = append(all, *s)
	}
	return all
}

// add adds what one broker counted.
func (s *Quarter) add(q *wire.Quarter, goesOn bool) {
	s.Suspect = s.Suspect || q.Suspect || !goesOn && time.Duration(q.Seconds)*time.Second < QuarterHour-5*time.Second
	s.Published += q.Published
	s.PublishedBytes += q.PublishedBytes
	s.Refused += q.Refused
	s.Slow += q.Slow
	s.Delivered += q.Delivered
	s.Redelivered += q.Redelivered
	s.Failed += q.Failed
	s.Lag += q.Lag
	s.Takeovers += q.Takeovers
}
