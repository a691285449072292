package clients

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/worker"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

func handed(client int, offset int64, attempt int) worker.Report {
	return worker.Report{Client: client, What: worker.Handed, Offset: offset, Attempt: attempt, At: 1000}
}

func says(client int, offset int64, attempt int, v worker.Verdict) worker.Report {
	return worker.Report{Client: client, What: worker.Ruling, Offset: offset, Attempt: attempt, Verdict: v}
}

func counts(client int, offset int64, attempt int) worker.Report {
	return worker.Report{Client: client, What: worker.Ruled, Offset: offset, Attempt: attempt}
}

// testWorkChecker takes reports of one partition, and what there is in the end, and returns what they break.
func testWorkChecker(end *workEnd, reports ...worker.Report) string {
	b := newWorkChecker(time.Second, &fault.Tally{})
	for _, r := range reports {
		b.take(r)
	}
	if end != nil {
		end.attempts, end.ordered = 3, true
		b.end(end)
	}
	return strings.Join(b.Violations(), "\n")
}

func record(offset protocol.Offset, wish func(*client.Record)) *client.Message {
	m := &client.Message{Offset: offset}
	m.Key = []byte("k")
	if wish != nil {
		wish(&m.Record)
	}
	return m
}

func wantsReceipt(r *client.Record) { r.ReceiptTo = "receipts" }

func letters(offset int64, all ...letter) map[spot][]letter {
	return map[spot][]letter{{0, offset}: all}
}

// TestWorkThatIsRight: attempts that fail, are parked, and whose worker vanishes.
func TestWorkThatIsRight(t *testing.T) {
	require.Empty(t, testWorkChecker(
		&workEnd{log: []*client.Message{record(0, wantsReceipt), record(1, nil)}, receipts: letters(0, letter{"done", 3})},
		handed(1, 0, 1), says(1, 0, 1, worker.Nack), counts(1, 0, 1),
		handed(2, 0, 2), says(2, 0, 2, worker.Park), counts(2, 0, 2),
		handed(1, 0, 2), killed, handed(2, 0, 3), says(2, 0, 3, worker.Ack), handed(3, 1, 1), counts(2, 0, 3), says(3, 1, 1, worker.Ack)))
}

func TestAPausedWorkerMayReportARefundedAttemptFirst(t *testing.T) {
	for _, paused := range []bool{true, false} {
		b := newWorkChecker(time.Second, &fault.Tally{})
		if paused {
			b.stands(1, false)
		}
		for _, r := range []worker.Report{handed(1, 0, 1), says(1, 0, 1, worker.Ack), handed(2, 0, 1)} {
			b.take(r)
		}
		require.Equal(t, paused, len(b.Violations()) == 0, b.Violations())
	}
}

func TestARefundedAttemptIsHandedOutAgain(t *testing.T) {
	again := handed(2, 0, 1)
	again.At += 1000
	require.Empty(t, testWorkChecker(nil, handed(1, 0, 1), killed, again))
	require.Contains(t, testWorkChecker(nil, handed(1, 0, 1), says(1, 0, 1, worker.Nack), counts(1, 0, 1), again), "was handed out before")
}

func TestWorkBooksFind(t *testing.T) {
	first := handed(1, 0, 1)
	first.Since = 990
	for finding, reports := range map[string][]worker.Report{
		"was handed out before":          {handed(1, 0, 1), says(1, 0, 1, worker.Nack), handed(2, 0, 1)},
		"attempt 1 is with client 3":     {handed(1, 0, 1), says(1, 0, 1, worker.Nack), handed(2, 0, 2), handed(3, 0, 1)},
		"the ack of attempt 1 was":       {handed(1, 0, 1), says(1, 0, 1, worker.Ack), counts(1, 0, 1), handed(2, 0, 2)},
		"client 1 has had the message f": {first, handed(2, 0, 2)},
	} {
		require.Contains(t, testWorkChecker(nil, reports...), finding)
	}
}

func TestEndsOfWorkAreJudged(t *testing.T) {
	acked := []worker.Report{handed(1, 0, 1), says(1, 0, 1, worker.Ack)}
	for finding, c := range map[string]struct {
		end     workEnd
		reports []worker.Report
	}{
		"nobody has done it":        {workEnd{log: []*client.Message{record(0, nil)}}, nil},
		"0 receipts came":           {workEnd{log: []*client.Message{record(0, wantsReceipt)}}, acked},
		"2 receipts came":           {workEnd{log: []*client.Message{record(0, wantsReceipt)}, receipts: letters(0, letter{"done", 1}, letter{"done", 1})}, acked},
		"2 dead letters came":       {workEnd{log: []*client.Message{record(0, nil)}, dead: letters(0, letter{"exhausted", 3}, letter{"exhausted", 3})}, acked},
		"rejected, and 0 dead":      {workEnd{log: []*client.Message{record(0, wantsReceipt)}, receipts: letters(0, letter{"rejected", 1})}, acked},
		"exhausted after 1 attempt": {workEnd{log: []*client.Message{record(0, nil)}, dead: letters(0, letter{"exhausted", 1})}, acked},
		"expired after 1 attempts":  {workEnd{log: []*client.Message{record(0, wantsReceipt)}, receipts: letters(0, letter{"expired", 1})}, acked},
		"there were more":           {workEnd{log: []*client.Message{record(0, wantsReceipt)}, receipts: letters(0, letter{"done", 1})}, append(acked, handed(2, 0, 2))},
		"that there is not":         {workEnd{dead: letters(7, letter{"rejected", 1})}, nil},
		"ms before its time": {workEnd{log: []*client.Message{record(0, func(r *client.Record) {
			r.DeliverAt = time.UnixMilli(1001)
		})}}, acked},
		"before partition 0 offset 0 had ended": {
			workEnd{log: []*client.Message{record(0, nil), record(1, nil)}},
			[]worker.Report{handed(1, 0, 1), handed(2, 1, 1), says(1, 0, 1, worker.Ack), says(2, 1, 1, worker.Ack)},
		},
	} {
		require.Contains(t, testWorkChecker(&c.end, c.reports...), finding)
	}
}
