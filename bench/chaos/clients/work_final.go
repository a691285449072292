package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/chaos/worker"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol/attr"
)

// letter is what a dead letter or a receipt says.
type letter struct {
	outcome  string
	attempts int
}

// workEnd is what is there when all messages of a shared subscription have ended. It is judged together with the books:
//
//	each message ended in one way, which a worker or the message itself has asked for
//	who wanted a receipt got one; what was rejected or exhausted is among the dead letters once, and nothing else is
//	if ordered, a message of a key was handed out only when those before it had ended
//	a cancelled message was not handed out afterwards and ended in no other way, and a rescheduled one waited for its new time
type workEnd struct {
	log      []*client.Message
	dead     map[spot][]letter
	receipts map[spot][]letter
	attempts int // that a message may have
	ordered  bool
}

// everythingOf reads a topic from its beginning to its end.
func everythingOf(ctx context.Context, c *client.Client, topic string) (all []*client.Message, err error) {
	err = payload.ReadAll(ctx, c, topic, func(m *client.Message) { all = append(all, m) })
	return all, err
}

// lettersOf sorts dead letters or receipts by the message that they are about.
func lettersOf(all []*client.Message) (map[spot][]letter, error) {
	out := map[spot][]letter{}
	for _, m := range all {
		headers := map[string]string{}
		for _, h := range m.Headers {
			headers[h.Key] = string(h.Value)
		}
		part, perr := strconv.ParseInt(headers[attr.OriginPartition], 10, 32)
		offset, oerr := strconv.ParseInt(headers[attr.OriginOffset], 10, 64)
		attempts, aerr := strconv.Atoi(headers[attr.Attempts])
		if err := errors.Join(perr, oerr, aerr); err != nil {
			return nil, fmt.Errorf("letter at partition %d offset %d of %s: %w", m.Partition, m.Offset, m.Topic, err)
		}
		at := spot{int32(part), offset}
		out[at] = append(out[at], letter{headers[attr.Outcome], attempts})
	}
	return out, nil
}

// end judges everything. No worker is at work any more.
func (b *workChecker) end(e *workEnd) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range e.log {
		at := spot{int32(m.Partition), int64(m.Offset)}
		c := cmp.Or(b.messages[at], &chore{})
		if wrong := e.wrong(m, at, c, b.changes[at]); wrong != "" {
			b.Violation("%v: %s: %v", at, wrong, c)
		}
		delete(e.dead, at)
		delete(e.receipts, at)
	}
	for _, letters := range []map[spot][]letter{e.dead, e.receipts} {
		for at := range letters {
			b.Violation("%v: there is a letter of a message that there is not", at)
		}
	}
	if e.ordered {
		b.order(e.log)
	}
}

// wrong returns what does not fit in the life of a message, "" if all does.
func (e *workEnd) wrong(m *client.Message, at spot, c *chore, changed *change) string {
	dead, receipts := e.dead[at], e.receipts[at]
	end := slices.Concat(dead, receipts)
	if wrong := changed.wrongAfterCancel(c.stints, end); wrong != "" {
		return wrong
	}
	acked := slices.ContainsFunc(c.stints, func(s *stint) bool { return s.verdict == worker.Ack })
	switch {
	case len(dead) > 1:
		return fmt.Sprintf("%d dead letters came", len(dead))
	case m.ReceiptTo != "" && len(receipts) != 1 || m.ReceiptTo == "" && len(receipts) > 0:
		return fmt.Sprintf("%d receipts came", len(receipts))
	case len(end) == 2 && end[0] != end[1]:
		return fmt.Sprintf("the dead letter says %v, the receipt %v", end[0], end[1])
	case len(end) == 0 && m.ExpiresAt.IsZero() && !acked && !changed.mayHaveCancelled():
		return "it ended, and nobody has done it"
	case len(end) > 0 && (end[0].outcome == "rejected" || end[0].outcome == "exhausted") != (len(dead) > 0):
		return fmt.Sprintf("it ended %s, and %d dead letters came", end[0].outcome, len(dead))
	}
	for _, s := range c.stints {
		if due := changed.due(m.DeliverAt.UnixMilli(), s.at); s.at < due && (!s.tardy || !changed.reschedules()) {
			return fmt.Sprintf("it was handed out %d ms before its time", due-s.at)
		}
	}
	if len(end) > 0 {
		return e.unfounded(end[0], m, c, changed)
	}
	return ""
}

// unfounded returns why a message cannot have ended in a way, "" if it can.
func (e *workEnd) unfounded(l letter, m *client.Message, c *chore, changed *change) string {
	last := map[worker.Verdict]bool{} // what was said of its last attempt
	whileWaiting := l.outcome == "expired" || l.outcome == client.OutcomeCancelled
	for _, s := range c.stints {
		last[s.verdict] = last[s.verdict] || s.attempt == l.attempts
		refunded := whileWaiting && s.attempt == l.attempts+1 && !s.committed // its worker died before it reported the start
		if s.attempt > l.attempts && s.verdict != worker.Park && !refunded {
			return fmt.Sprintf("it ended %s after %d attempts, and there were more", l.outcome, l.attempts)
		}
	}
	founded := false
	switch l.outcome {
	case "done":
		founded = last[worker.Ack]
	case "rejected":
		founded = last[worker.Reject]
	case "exhausted":
		founded = l.attempts == e.attempts
	case "expired":
		founded = !m.ExpiresAt.IsZero() && !time.Now().Before(m.ExpiresAt)
	case client.OutcomeCancelled:
		founded = changed.mayHaveCancelled()
	}
	if !founded {
		return fmt.Sprintf("it ended %s after %d attempts, for which there is no cause", l.outcome, l.attempts)
	}
	return ""
}

// checkAttempts judges that only attempts that began were counted. It is for injections in which no worker dies. Each killed leader may have taken
// one delivery of a message with it, and its successor cannot know whether that had arrived.
func (b *workChecker) checkAttempts(e *workEnd, leaderKills int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range e.log {
		at := spot{int32(m.Partition), int64(m.Offset)}
		c := cmp.Or(b.messages[at], &chore{})
		counted, begun := 0, map[int]bool{}
		for _, l := range slices.Concat(e.dead[at], e.receipts[at]) {
			counted = max(counted, l.attempts)
		}
		for _, s := range c.stints {
			counted, begun[s.attempt] = max(counted, s.attempt), true
		}
		b.Count("attempts_not_begun", int64(counted-len(begun)))
		if counted-len(begun) > leaderKills {
			b.Violation("%v: %d attempts were counted, and workers began %d: %v", at, counted, len(begun), c)
		}
	}
}

// order judges that the messages of each key were handed out one after the other. Those that were published or rescheduled for later take their
// place in the row when their time comes, which only the leader knows: they are left out. b.mu is held.
func (b *workChecker) order(log []*client.Message) {
	type line struct {
		before spot
		busy   int64 // until then workers had messages of the key
	}
	lines := map[string]*line{}
	slices.SortFunc(log, byPosition)
	for _, m := range log {
		at := spot{int32(m.Partition), int64(m.Offset)}
		c := b.messages[at]
		if c == nil || len(m.Key) == 0 || !m.DeliverAt.IsZero() || b.changes[at].reschedules() {
			continue
		}
		key := fmt.Sprint(m.Partition, " ", string(m.Key))
		l := lines[key]
		if l == nil {
			l = &line{}
			lines[key] = l
		}
		for _, s := range c.stints {
			if s.order < l.busy && !s.tardy {
				b.Violation("%v of key %s was handed to client %d before %v had ended: %v, and %v", at, m.Key, s.client, l.before, c, b.messages[l.before])
				break
			}
		}
		if busy := c.busy(); busy > l.busy {
			l.before, l.busy = at, busy
		}
		b.Count("in_order", 1)
	}
}

// busy returns until when a message was in the way of others with its key: it was handed out for the last time, and a worker had said for the first
// time that it has ended.
func (c *chore) busy() (until int64) {
	ended := int64(0)
	for _, s := range c.stints {
		if !s.tardy {
			until = max(until, s.order)
		}
		if (s.verdict == worker.Ack || s.verdict == worker.Reject) && (ended == 0 || s.ruled < ended) {
			ended = s.ruled
		}
	}
	return max(until, ended)
}
