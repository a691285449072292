package clients

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/worker"
	"github.com/trunkline/trunkline/client"
)

func TestCancelledAndRescheduledMessagesAreJudged(t *testing.T) {
	// The worker has the message at 1000 ms.
	begun := []worker.Report{handed(1, 0, 1)}
	acked := []worker.Report{handed(1, 0, 1), says(1, 0, 1, worker.Ack), counts(1, 0, 1)}
	cancelled, done := letter{client.OutcomeCancelled, 0}, letter{"done", 1}
	for name, c := range map[string]struct {
		change  change
		reports []worker.Report
		receipt letter
		finding string
	}{
		"cancelled":                {change{answered: 500}, nil, cancelled, ""},
		"cancelled after a lease":  {change{answered: 5000}, begun, letter{client.OutcomeCancelled, 1}, ""},
		"answer lost":              {change{err: client.ErrMessageNotFound}, nil, cancelled, ""},
		"too late":                 {change{err: client.ErrTooLate}, acked, done, ""},
		"refused, but cancelled":   {change{err: client.ErrTooLate}, nil, cancelled, "no cause"},
		"cancelled, but done":      {change{answered: 5000}, acked, done, "it was cancelled, and ended done"},
		"cancelled, but committed": {change{answered: 5000}, acked, letter{client.OutcomeCancelled, 1}, "the ack of attempt 1 was committed"},
		"cancelled, but delivered": {change{answered: 500}, begun, cancelled, "500 ms after it was cancelled"},
		"postponed":                {change{deliverAt: 1000, answered: 500}, acked, done, ""},
		"postponed, but early":     {change{deliverAt: 1200, answered: 500}, acked, done, "200 ms before its time"},
		"postponed too late":       {change{deliverAt: 1200, answered: 500, err: client.ErrTooLate}, acked, done, ""},
		"postponed, but cancelled": {change{deliverAt: 1200}, nil, cancelled, "no cause"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newWorkChecker(time.Second, &fault.Tally{})
			for _, r := range c.reports {
				b.take(r)
			}
			b.changed(spot{}, c.change)
			b.end(&workEnd{log: []*client.Message{record(0, wantsReceipt)}, receipts: letters(0, c.receipt)})
			found := strings.Join(b.Violations(), "\n")
			require.Equal(t, c.finding == "", found == "", found)
			require.Contains(t, found, c.finding)
		})
	}
}
