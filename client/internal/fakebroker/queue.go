package fakebroker

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// lookahead is how many messages are looked at beyond those that are wanted: priority counts among these.
const lookahead = 1000

// queue is what the leader of a partition knows of a shared subscription beside the replicated state. Guarded by Cluster.mu.
type queue struct {
	p      *partition
	name   string
	st     *state.Queue // as the partition's state has it
	policy wire.Policy
	next   protocol.Offset // the first that was not looked at
	open   []*message      // those before that are not final, in order
	alarm  *time.Timer
}

// message is one that is not final.
type message struct {
	offset protocol.Offset
	of     batch.Header // of its batch
	record batch.Record
	asked  attr.Attributes
	until  time.Time // of its lease
	by     *worker   // whose stream it was handed out on
	woken  bool      // its key was woken since: it cannot be parked for news that the worker did not have
}

// share makes a subscription shared, with a policy if there is one.
func (p *partition) share(name string, from protocol.Offset, policy *wire.Policy) (*queue, error) {
	var kept []byte
	if policy != nil {
		kept = policy.Append(nil)
	}
	if _, err := p.do(state.QueueOpen(name, from, kept)); err != nil {
		return nil, err
	}
	q := p.queues[name]
	if q == nil {
		q = &queue{p: p, name: name}
		q.alarm = time.AfterFunc(math.MaxInt64, func() {
			p.c.mu.Lock()
			defer p.c.mu.Unlock()
			p.c.rouse(p.tp.Topic)
		})
		p.queues[name] = q
		q.begin()
	}
	if policy != nil {
		q.policy = *policy
	}
	q.policy.LeaseMillis = cmp.Or(q.policy.LeaseMillis, 30_000)
	q.policy.MinDelayMillis = cmp.Or(q.policy.MinDelayMillis, 1000)
	q.policy.MaxDelayMillis = cmp.Or(q.policy.MaxDelayMillis, 600_000)
	return q, nil
}

// begin forgets everything but the replicated state, as the next leader does: all leases have their whole length again.
func (q *queue) begin() {
	q.st, _ = q.p.st.Queue(q.name)
	q.next, q.open = q.st.Floor, nil
}

// take commits a step.
func (q *queue) take(changes ...state.Change) {
	s := &state.Step{Number: q.st.LastStep + 1, Previous: q.st.LastStep, Changes: changes}
	q.st.ApplyStep(s)
	q.p.st.Apply(state.QueueStep(q.name, s))
}

// scan looks at messages until n are open, and all below an offset were looked at.
func (q *queue) scan(n int, below protocol.Offset) {
	for _, raw := range q.p.log {
		h, err := batch.ParseHeader(raw)
		if err != nil || h.Next() <= q.next {
			continue
		}
		if len(q.open) >= n && q.next >= below {
			return
		}
		it, err := batch.Records(raw, batch.ReadOptions{})
		if err != nil {
			panic("fakebroker: unreadable batch in the log: " + err.Error())
		}
		o := h.BaseOffset
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			if o >= q.next && !q.st.Final(o) {
				m := &message{offset: o, of: h, record: r, asked: attr.Parse(r.Headers)}
				m.until = time.Now().Add(q.lease())
				q.open = append(q.open, m)
			}
			o++
		}
		q.next = h.Next()
	}
}

func (q *queue) lease() time.Duration { return time.Duration(q.policy.LeaseMillis) * time.Millisecond }

// job returns what is kept of a message, and whether somebody has it.
func (q *queue) job(m *message) (j state.Job, held bool) {
	j, _ = q.st.Job(m.offset)
	return j, j.Lease != 0
}

// ready returns the messages that may be handed out, the most urgent first, and ends those whose time is over.
func (q *queue) ready(now time.Time) (list []*message) {
	q.open = slices.DeleteFunc(q.open, func(m *message) bool { return q.st.Final(m.offset) })
	keys := make(map[string]bool)
	next := now.Add(math.MaxInt64)
	at := func(t time.Time) bool { // reports whether a time has come
		if t.After(now) && t.Before(next) {
			next = t
		}
		return !t.After(now)
	}
	for _, m := range slices.Clone(q.open) {
		j, held := q.job(m)
		if held && !q.p.c.cfg.LeasesStay && at(m.until) {
			m.by = nil
			q.retry(m, now, 0, "")
			if q.st.Final(m.offset) {
				continue
			}
			j, held = q.job(m)
		}
		if !held && m.asked.ExpiresAt != 0 && at(time.UnixMilli(m.asked.ExpiresAt)) {
			q.end(m, state.Expired, "")
			continue
		}
		behind := q.policy.Ordered && m.record.Key != nil && keys[string(m.record.Key)]
		keys[string(m.record.Key)] = true
		if held || behind || !at(time.UnixMilli(max(j.At, m.asked.DeliverAt))) || q.parked(m, at) {
			continue
		}
		list = append(list, m)
	}
	q.alarm.Reset(next.Sub(now))
	slices.SortStableFunc(list, func(x, y *message) int { return cmp.Compare(x.asked.Priority, y.asked.Priority) })
	return list
}

// parked reports whether the key of a message waits.
func (q *queue) parked(m *message, at func(time.Time) bool) bool {
	until, ok := q.st.Parked(string(m.record.Key))
	if ok && until != 0 && at(time.UnixMilli(until)) {
		q.take(state.Change{Kind: state.Wake, Text: string(m.record.Key)})
		return false
	}
	return ok && m.record.Key != nil
}

// hand gives a worker what it wants, the most urgent first, in frames that each hold rising offsets of one batch.
func (q *queue) hand(w *worker, now time.Time) {
	if w.want == 0 {
		return
	}
	q.scan(w.want+lookahead, 0)
	list := q.ready(now)
	list = list[:min(len(list), w.want)]
	if len(list) == 0 {
		return
	}
	w.want -= len(list)
	w.deal(q)
	var changes []state.Change
	for _, m := range list {
		m.by, m.until = w, now.Add(q.lease())
		changes = append(changes, state.Change{Kind: state.Grant, From: m.offset, Count: 1, Holder: uint32(w.open.Instance)})
	}
	q.take(changes...)
	for len(list) > 0 {
		n := 1
		for n < len(list) && list[n].of.BaseOffset == list[0].of.BaseOffset && list[n].offset > list[n-1].offset {
			n++
		}
		jobs := q.jobs(list[:n])
		jobs.Confirm = w.open.Starts && q.p.c.cfg.Confirm != nil && q.p.c.cfg.Confirm(jobs)
		w.send(protocol.KindJobs, jobs)
		list = list[n:]
	}
}

// jobs writes messages of one batch.
func (q *queue) jobs(list []*message) *wire.Jobs {
	out := &wire.Jobs{Partition: q.p.tp.Partition, Lease: q.st.LastStep}
	b := batch.NewBuilder(batch.None)
	for _, m := range list {
		j, _ := q.st.Job(m.offset)
		out.Offsets, out.Attempts = append(out.Offsets, m.offset), append(out.Attempts, j.Attempts)
		if err := b.Add(m.record); err != nil {
			panic(err)
		}
	}
	raw, err := b.Build(nil, 0, 0, 0)
	if err != nil {
		panic(err)
	}
	batch.Stamp(raw, list[0].offset, list[0].of.Epoch, list[0].of.AppendTime)
	out.Batch = raw
	return out
}

// settle takes a verdict, and returns on which messages it did not count.
func (q *queue) settle(w *worker, s *wire.Settlement, now time.Time) (stale []wire.StaleJobs) {
	q.scan(0, s.From+protocol.Offset(s.Count))
	for o := s.From; o < s.From+protocol.Offset(s.Count); o++ {
		i, known := slices.BinarySearchFunc(q.open, o, func(m *message, o protocol.Offset) int { return cmp.Compare(m.offset, o) })
		j, _ := q.st.Job(o)
		switch {
		case q.st.Final(o): // by an earlier verdict, whose answer the worker did not get
		case !known || j.Lease != s.Lease || s.Lease == 0:
			stale = append(stale, wire.StaleJobs{
				Partition: s.Partition, From: o, Count: 1, Lease: s.Lease, Code: protocol.CodeStaleActivation,
			})
		default:
			q.open[i].by = w
			q.judge(q.open[i], s, now)
		}
	}
	return stale
}

func (q *queue) judge(m *message, s *wire.Settlement, now time.Time) {
	if s.Verdict != wire.VerdictExtend {
		m.by = nil
	}
	switch s.Verdict {
	case wire.VerdictAck:
		q.end(m, state.Done, "")
	case wire.VerdictNack:
		q.retry(m, now, s.Millis, s.Text)
	case wire.VerdictReturn:
		q.release(m)
	case wire.VerdictForward:
		q.forward(m, s.Text)
	case wire.VerdictReject:
		q.end(m, state.Rejected, s.Text)
	case wire.VerdictExtend:
		if f := q.p.c.cfg.Reported; f != nil && s.Text != "" {
			f(m.offset, s.Text)
		}
		if f := q.p.c.cfg.Renewed; f != nil {
			f(now.Before(m.until))
		}
		m.until = now.Add(q.lease())
		if s.Millis != wire.NoMillis {
			m.until = now.Add(time.Duration(s.Millis) * time.Millisecond)
		}
	case wire.VerdictPark:
		until := int64(0)
		if s.Millis != wire.NoMillis {
			until = now.UnixMilli() + int64(s.Millis)
		}
		q.release(m)
		if !m.woken {
			q.take(state.Change{Kind: state.Park, Text: s.Text, At: until})
		}
		m.woken = false
	}
}

// named gives back what a worker was handed and does not have: it has named the rest on this stream.
func (q *queue) named(w *worker) {
	q.scan(0, q.p.st.Next)
	for _, m := range q.open {
		if j, held := q.job(m); held && m.by != w && j.Holder == uint32(w.open.Instance) {
			q.release(m)
		}
	}
}

// wake makes the messages of a key ready, and reports whether it was parked.
func (q *queue) wake(key string) bool {
	if _, parked := q.st.Parked(key); parked {
		q.take(state.Change{Kind: state.Wake, Text: key})
		return true
	}
	for _, m := range q.open {
		if _, held := q.job(m); held && string(m.record.Key) == key {
			m.woken = true
		}
	}
	return false
}

func (q *queue) release(m *message) {
	j, _ := q.job(m)
	q.take(state.Change{Kind: state.Release, From: m.offset, Count: 1, Held: j.Lease})
}

// retry gives a message back after an attempt.
func (q *queue) retry(m *message, now time.Time, after uint64, reason string) {
	j, _ := q.job(m)
	if most := q.policy.MaxAttempts; most > 0 && j.Attempts >= most {
		q.end(m, state.Exhausted, reason)
		return
	}
	if after == wire.NoMillis {
		after = min(uint64(q.policy.MinDelayMillis)<<min(j.Attempts-1, 31), uint64(q.policy.MaxDelayMillis))
	}
	q.take(state.Change{Kind: state.Retry, From: m.offset, Count: 1, Held: j.Lease, At: now.UnixMilli() + int64(after)})
}

// end ends a message. Its letters arrive before that.
func (q *queue) end(m *message, outcome state.Outcome, reason string) {
	j, _ := q.job(m)
	if q.policy.DeadLetterTo != "" && (outcome == state.Rejected || outcome == state.Exhausted) {
		q.letter(q.policy.DeadLetterTo, m, m.record, j.Attempts, outcome, reason, attr.Saved(m.record.Headers)...)
	}
	if m.asked.ReceiptTo != "" {
		q.letter(m.asked.ReceiptTo, m, batch.Record{Key: m.record.Key, Timestamp: m.record.Timestamp}, j.Attempts, outcome, reason,
			batch.HeaderField{Key: attr.Kind, Value: []byte(attr.KindReceipt)})
	}
	q.take(state.Change{Kind: state.End, From: m.offset, Count: 1, Held: j.Lease, Outcome: outcome})
}

// letter appends a record that tells how a message ended.
func (q *queue) letter(topic string, m *message, r batch.Record, attempts uint32, outcome state.Outcome, reason string, more ...batch.HeaderField) {
	c := q.p.c
	t := c.topics[topic]
	if t == nil {
		return
	}
	own := ""
	for _, t := range c.topics {
		if t.id == q.p.tp.Topic {
			own = t.name
		}
	}
	r.Headers = attr.Strip(r.Headers)
	for _, h := range [][2]string{
		{attr.OriginTopic, own}, {attr.OriginPartition, strconv.Itoa(int(q.p.tp.Partition))},
		{attr.OriginOffset, strconv.FormatUint(uint64(m.offset), 10)}, {attr.Subscription, q.name}, {attr.Outcome, outcome.String()},
		{attr.Attempts, strconv.Itoa(int(attempts))}, {attr.Reason, reason},
	} {
		if h[1] != "" {
			r.Headers = append(r.Headers, batch.HeaderField{Key: h[0], Value: []byte(h[1])})
		}
	}
	r.Headers = append(r.Headers, more...)
	c.post(t, int(q.p.tp.Partition), r)
}

// forward ends a message and sends it to TOPIC/PARTITION.
func (q *queue) forward(m *message, to string) {
	name, number, _ := strings.Cut(to, "/")
	if t := q.p.c.topics[name]; t != nil {
		partition, _ := strconv.ParseUint(number, 10, 31) // 0 if there is none
		r := m.record
		r.Headers = attr.ForwardedTo(name, r.Headers)
		q.p.c.post(t, int(partition), r)
	}
	j, _ := q.job(m)
	q.take(state.Change{Kind: state.End, From: m.offset, Count: 1, Held: j.Lease, Outcome: state.Done})
}

// post appends a record of the brokers' own to a partition of a topic, modulo their number.
func (c *Cluster) post(t *topic, partition int, r batch.Record) {
	b := batch.NewBuilder(batch.None)
	if err := b.Add(r); err != nil {
		panic(err)
	}
	c.nextID++ // a sender for each: it begins at sequence 0
	raw, err := b.Build(nil, c.nextID, 0, 0)
	if err != nil {
		panic(err)
	}
	h, err := batch.ParseHeader(raw)
	if err == nil {
		_, _, err = t.parts[partition%len(t.parts)].append(raw, h)
	}
	if err != nil {
		panic("fakebroker: a letter was refused: " + err.Error())
	}
}

// state describes the subscription on its partition.
func (q *queue) state() wire.SubscriptionState {
	c, _ := q.p.st.Cursor(q.name)
	t, _ := q.p.st.QueueStats(q.name)
	var workers []string
	for _, w := range q.p.c.workers {
		if slices.Contains(w.queues(q.p.c), q) {
			workers = append(workers, w.open.Worker)
		}
	}
	return wire.SubscriptionState{
		Partition: q.p.tp.Partition, Subscription: q.name, Cursor: c.Offset, Activation: c.Activation, OldestMillis: q.p.waited(c.Offset),
		Consumers: workers,
		Queue: &wire.QueueState{
			Waiting: t.Waiting, Held: t.Held, Delayed: t.Delayed, Letters: t.Letters, Final: t.Final,
			ParkedKeys: uint32(t.ParkedKeys), MostAttempts: t.MostAttempts,
		},
	}
}
