package model

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/benchkit/verify"
	"github.com/trunkline/trunkline/internal/benchkit/verify/history"
	"github.com/trunkline/trunkline/internal/benchkit/verify/linear"
)

// Object is the key under which the history has a bucket's object.
const Object = "$object"

func (t *topicChecker) checkKeys() {
	t.checkExpiry()
	t.checkLocks()
	t.checkLockOrder()
	if t.Table {
		t.checkTable()
	} else if t.Compacted {
		t.checkPlaces()
	}
}

// checkLinearizable checks that each read of a key returns the latest write. Once any effect of a transaction has been
// seen, that includes the transaction's other writes.
func (t *topicChecker) checkLinearizable() {
	seen, applied := t.firstEffects(), map[int]time.Duration{}
	for transaction, first := range seen {
		applied[transaction] = t.settled(first)
	}
	keys := map[string]bool{}
	for _, m := range t.messages {
		keys[m.Key] = true
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if broken := t.linearize(key, applied); broken != "" {
			t.report("not-linearizable", "%s: %s", t.Name, broken)
			continue
		}
		if len(seen) == 0 {
			continue
		}
		if broken := t.linearize(key, seen); broken != "" {
			t.report("transaction-seen-in-part", "%s: %s", t.Name, broken)
		}
	}
}

func (t *topicChecker) linearize(key string, seen map[int]time.Duration) (broken string) {
	var ops []history.Op
	add := func(s Span, op history.Op) {
		op.Key, op.Worker, op.Invoke, op.Return = key, len(ops), int64(s.From), int64(s.To)
		ops = append(ops, op)
	}
	observed := map[int]bool{}
	for _, d := range t.deliveries(func(r *Consumer) bool { return r.Role == Getter && r.Complete && r.From > t.born }) {
		if d.Key == key {
			observed[d.Message] = true
			add(Span{d.by.From, d.From}, history.Op{Kind: history.Get, Class: history.OK, ID: uint64(d.Message), Offset: d.Revision})
		}
	}
	var expiring []*Message
	for _, m := range t.messages {
		if m.Key != key {
			continue
		}
		op, span := t.write(m, seen)
		// A put that may not have happened matters only if it was read, or if it may have made a condition fail or expired.
		irrelevant := op.Class == history.Unknown && !m.Delete && !observed[m.ID] && t.expiry(m).From >= Never && !t.anyRejected(key)
		if m.Outcome == Refused || m.Outcome != Unknown && t.applied(m) < t.deleted || irrelevant {
			continue
		}
		add(span, op)
		if t.expiry(m).From < Never && !op.Rejected {
			expiring = append(expiring, m)
		}
	}
	// An expiry has no effect once its value is overwritten. Left open, each would double the time of the search.
	for _, m := range expiring {
		switch s := (Span{t.expiry(m).From, overwritten(ops, uint64(m.ID))}); {
		case s.To >= Never:
			add(s, history.Op{Kind: history.Remove, Class: history.Unknown, ID: uint64(m.ID)})
		case s.From <= s.To:
			add(s, history.Op{Kind: history.Remove, Class: history.OK, ID: uint64(m.ID)})
		}
	}
	result, err := linear.Keys(ops, linear.Options{Cap: cmp.Or(t.SearchLimit, 2*time.Second)})
	switch {
	case err != nil:
		return err.Error()
	case len(result.Undecided) > 0 && !t.allow(undecided, t.SearchLimit == 0):
		return fmt.Sprintf("the history of key %q was not decided within %v", key, t.SearchLimit)
	}
	return strings.Join(result.Broken, "; ")
}

// overwritten returns the time by which another write has certainly replaced a value, or Never.
func overwritten(ops []history.Op, value uint64) time.Duration {
	certain := func(op history.Op) bool {
		return op.Class == history.OK && !op.Rejected && (op.Kind == history.Put || op.Kind == history.Remove && op.ID == 0)
	}
	written, replaced := int64(Never), int64(Never)
	for _, op := range ops {
		if op.ID == value && (op.Kind == history.Get || certain(op)) {
			written = min(written, op.Return)
		}
	}
	for _, op := range ops {
		if certain(op) && op.Invoke > written {
			replaced = min(replaced, op.Return)
		}
	}
	return time.Duration(replaced)
}

func (t *topicChecker) anyRejected(key string) bool {
	return slices.ContainsFunc(t.messages, func(m *Message) bool { return m.Key == key && m.Outcome == Rejected })
}

// write translates a message into an operation of package linear.
func (t *topicChecker) write(m *Message, seen map[int]time.Duration) (history.Op, Span) {
	op := history.Op{Kind: history.Put, Class: history.Unknown, ID: uint64(m.ID)}
	if m.Delete {
		op.Kind, op.ID = history.Remove, 0
	}
	span := Span{m.From, t.applied(m)}
	if m.From < t.born { // It may have gone to either topic of this name.
		return op, span
	}
	op.Conditional, op.Expected = m.Conditional, m.Expected
	if m.Expected != 0 && m.Outcome != Rejected && t.learned(m, func(s Span) bool { return s.To >= t.deleted && s.From <= t.born }) {
		op.Conditional = false // The history lacks that read, because it may have gone to either topic.
	}
	if m.Outcome != Unknown && span.To < Never {
		op.Class, op.Rejected, op.Offset = history.OK, m.Outcome == Rejected, m.Revision
	}
	if first, ok := seen[m.Transaction]; ok {
		op.Class, span.To = history.OK, min(span.To, first)
	}
	return op, span
}

// applied returns the time by which a write has taken effect. Kafka acknowledges a commit once it is decided.
func (t *topicChecker) applied(m *Message) time.Duration {
	switch {
	case m.Outcome == Unknown:
		return Never
	case m.Via == Kafka && m.Transaction != 0:
		return t.settled(m.To)
	}
	return t.visible(m)
}

// expiry returns the span in which a value's time to live ends. Both of its times are at least Never if it has none.
func (t *topicChecker) expiry(m *Message) Span {
	if m.InSession { // It depends on no wall clock.
		return t.exactExpiry(m)
	}
	return t.elapsed(m.From, t.exactExpiry(m))
}

// exactExpiry is expiry if all clocks are right.
func (t *topicChecker) exactExpiry(m *Message) Span {
	if t.Table { // Kafka promises no time at which retention acts.
		return Span{min(t.removableFrom(m), cmp.Or(m.Expiry.From, Never)), Never}
	}
	if m.InSession { // Each new leader restarts the session's time to live.
		return Span{m.Expiry.From, t.settled(m.Expiry.To)}
	}
	if m.Expiry != (Span{}) {
		return m.Expiry
	}
	if old := t.message(&Delivery{Message: m.Replaces}); old != nil && !m.Delete && !old.InSession && old.Expiry.From != Never {
		return t.expiry(old) // A compare-and-set keeps the expiry.
	}
	written := Span{m.From, t.applied(m)}
	// A commit is acknowledged once it is decided, and the time to live begins when the bucket gets the write. A fault
	// delays that, and the coordinator applies the write again if a recovery has lost it.
	if m.Transaction != 0 && (t.InDoubt(m.Span) || !t.Calm(Span{m.To, m.To + clockError})) {
		written.To = t.settled(written.To)
	}
	expiry := Span{Never, 0}
	for _, s := range t.settings(written) {
		if s.Retention == 0 || m.Delete {
			expiry.To = Never
		} else {
			expiry = Span{min(expiry.From, written.From+s.Retention-clockError), max(expiry.To, written.To+s.Retention+clockError)}
		}
	}
	return expiry
}

// removableFrom returns when a purge, or the retention that applies at that moment, may first remove a table's record.
func (t *topicChecker) removableFrom(m *Message) time.Duration {
	from := Never
	for _, e := range t.events(t.Name, Purged) {
		if m.From < e.To {
			from = min(from, e.From)
		}
	}
	for _, s := range t.settings(Span{m.From, Never}) {
		if due := max(s.From, m.From+s.Retention-clockError); s.Retention > 0 && slices.Contains(t.settings(Span{due, Never}), s) {
			from = min(from, due)
		}
	}
	return from
}

// stable reports whether a message was certainly its key's value from its acknowledgement to the end of a span.
func (t *topicChecker) stable(m *Message, s Span) bool {
	return t.expiry(m).From > min(s.To, t.End) && !slices.ContainsFunc(t.messages, func(o *Message) bool {
		return o != m && o.Key == m.Key && t.mayFollow(o, m, s)
	})
}

// mayFollow reports whether the write o may have taken effect after m, and by the end of a span.
func (t *topicChecker) mayFollow(o, m *Message, s Span) bool {
	return (o.Outcome == Accepted || o.Outcome == Unknown) && o.From < s.To && t.applied(o) > m.From
}

// checkExpiry checks that a value is gone when its time to live has ended, for reads and for transactions.
func (t *topicChecker) checkExpiry() {
	for _, d := range t.deliveries(func(r *Consumer) bool { return r.Role == Getter && r.From > t.born }) {
		m := t.message(d.Delivery)
		if m == nil {
			continue
		}
		switch end := t.expiry(m).To; {
		case d.by.From > t.exactExpiry(m).To && t.allow(wrongClock, max(d.by.From, d.by.Committing) <= end):
		case d.by.From > t.settled(end) && !t.during(Span{end, d.by.From}, t.Name, Open):
			t.report("not-expired", "%v read %v, which expired at %v", d.by, m, end)
		case d.by.From > end:
			t.report("expired-key-read", "%v read %v, which expired at %v", d.by, m, end)
		case d.by.Committing > end:
			t.report("expired-key-confirmed", "%v read %v, which expired at %v, and committed at %v", d.by, m, end, d.by.Committing)
		}
	}
}

func (t *topicChecker) checkLocks() {
	var holds []verify.Hold
	for i, h := range t.Holds {
		if h.Topic == t.Name && h.From > t.born && !t.allow(twoSites, t.mayBeGrantedTwice(h)) {
			holds = append(holds, verify.Hold{Lock: t.Name, Client: i, Token: h.Token, From: h.From, To: h.To})
		}
	}
	if found := verify.Locks(holds); !found.OK() {
		t.report("two-holders", "%s", found.Examples[0])
	}
}

// checkTable checks what Kafka's applications expect of a compacted topic beyond the rules for keys.
func (t *topicChecker) checkTable() {
	for _, d := range t.deliveries(func(r *Consumer) bool { return r.Via == Kafka && r.From > t.born }) {
		if d.Message == Empty && !slices.ContainsFunc(t.messages, func(m *Message) bool {
			return m.Key == d.Key && (m.Delete || m.Expiry != Span{})
		}) {
			t.report("unwritten-tombstone", "%v got a tombstone for key %s, which no client has deleted", d.by, d.Key)
		}
	}
	for _, d := range t.deliveries(func(r *Consumer) bool { return r.Role == Getter && r.Complete && r.From > t.born }) {
		for _, m := range t.accepted() {
			value := t.message(d.Delivery)
			switch {
			case m.Key != d.Key || t.applied(m) > d.by.From:
			case value != nil && value.Appended > 0 && value.Appended < m.From && m.Transaction != value.Transaction:
				t.report("older-write-wins", "%v read %v, which was appended before %v", d.by, value, m)
			case value == nil && !m.Delete && t.stable(m, Span{0, d.From}):
				t.report("retention-not-current", "%v found no value, although the current retention keeps %v", d.by, m)
			}
		}
	}
}

// mayClean reports whether a table may remove a record during a span because of a write within that span. Like Kafka, it
// waits until the segment of that write is closed and older than the lag.
func (t *topicChecker) mayClean(during Span) bool {
	return t.ever(during, func(s Settings) bool { return s.Lag <= during.To-during.From }) && t.ever(Span{0, during.To}, func(s Settings) bool {
		return s.SegmentAge > 0 || s.Segment < t.bytes(during.To, anyMessage)
	})
}
