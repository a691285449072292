package console

import (
	"context"
	"net/http"
	"slices"

	"github.com/trunkline/trunkline/internal/xslices"
)

// maxHighlights is the length of each ranking on the overview.
const maxHighlights = 5

// highlights ranks the topics and subscriptions that an operator looks at first.
type highlights struct {
	Busiest     []topicRow        `json:"busiest"`
	Behind      []subscriptionRow `json:"behind"`
	DeadLetters []subscriptionRow `json:"dead_letters"` // one row for each dead-letter topic
}

func showHighlights(ctx context.Context, s *pooledClient, _ *http.Request) (any, error) {
	stats, err := s.subscriptionStats(ctx)
	if err != nil {
		return nil, err
	}
	subscriptions := slices.DeleteFunc(allSubscriptions(stats).Subscriptions, func(s subscriptionRow) bool { return s.tracksDeadLetters() })
	seen := map[string]bool{}
	sources := xslices.Filter(subscriptions, func(s subscriptionRow) bool {
		first := !seen[s.DeadLetterTopic]
		seen[s.DeadLetterTopic] = true
		return first
	})
	return highlights{
		Busiest:     highest(topicRows(stats), topicListing.orders["records_in_s"]),
		Behind:      briefRows(highest(subscriptions, subscriptionListing.orders["oldest_ms"])),
		DeadLetters: briefRows(highest(sources, subscriptionListing.orders["dead_letters"])),
	}, nil
}

// highest returns the rows that rank highest, without those that rank like the zero row.
func highest[T any](rows []T, order func(a, b *T) int) []T {
	var top []*T
	zero := new(T)
	for i := range rows {
		if order(&rows[i], zero) > 0 {
			top = append(top, &rows[i])
		}
	}
	slices.SortStableFunc(top, func(a, b *T) int { return order(b, a) })
	return mapRows(top[:min(len(top), maxHighlights)], func(row *T) T { return *row })
}
