package queue

import (
	"container/heap"
	"slices"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

const (
	// window is how many ready messages are read ahead of the workers, unless some message has a priority: then all are, up to maxItems.
	window = 1000
	// maxScan and maxScanBytes bound what is read in one turn.
	maxScan      = 20_000
	maxScanBytes = 8 << 20
)

// retain ends what retention has removed from the log.
func (q *queue) retain() {
	start, _ := q.p.Bounds()
	if start <= q.st.Floor {
		return
	}
	floor, ended := q.st.Floor, q.st.FinalCount()
	q.skip(start)
	// Everything that the floor has passed is lost unless it was final, whether or not it was in memory.
	q.countRemoved(uint64(q.st.Floor-floor) - (ended - q.st.FinalCount()))
}

// learnTried takes in the messages that were handed out before. If order counts they are the first of their keys, even if there are older ones, which
// were published for later.
func (q *queue) learnTried() {
	if !q.policy.Ordered {
		return
	}
	tried, now := q.jobsFrom(0), q.m.wall()
	q.shelf.lines, q.clock = make(map[string]*line, len(tried)), slices.Grow(q.clock, len(tried))
	var p *page
	for _, o := range tried {
		if p == nil || o >= p.header.Next() {
			var err error
			if p, err = q.pages.at(o); q.ended() {
				return
			} else if err != nil || p == nil {
				continue // scan will meet it
			}
		}
		if p.records == nil {
			continue
		}
		q.learn(o, p, now)
		if q.st.NextOpen(q.read) == o { // scan need not read it again
			q.read = o + 1
		}
	}
}

// jobsFrom returns where messages are of which the state has more than that they are not final.
func (q *queue) jobsFrom(from protocol.Offset) (all []protocol.Offset) {
	_, jobs := q.st.Jobs()
	for o := range jobs {
		if o >= from {
			all = append(all, o)
		}
	}
	slices.Sort(all)
	return all
}

// scan reads on in the log until enough messages are ready.
func (q *queue) scan() {
	now := q.m.wall()
	q.ring(now) // or a message that is read now could overtake an earlier one with the same due time
	// At the bounds those that leave wake the queue. What was granted ahead is read all the same, to be handed out or taken back.
	room := func() bool {
		if len(q.items) >= maxItems {
			return false
		}
		if q.shelf.count < window {
			return true
		}
		q.urgent = q.urgent || q.scout()
		return q.urgent
	}
	q.atEnd, q.unread = false, false
	for scanned, size := 0, 0; room() || q.grantedAhead(q.read); {
		if scanned >= maxScan || size >= maxScanBytes {
			signal(q.wake)
			return
		}
		from := q.st.NextOpen(q.read)
		p, err := q.pages.at(from)
		if err != nil { // retention passed it, or the log is closed: the next turn sees that
			q.unread = true
			return
		}
		if p == nil {
			q.atEnd, q.read = true, from
			if len(q.items) == 0 {
				q.pages.forget()
			}
			return
		}
		if p.records == nil {
			q.unreadable(p, from)
		}
		for n := range p.records {
			if o := p.header.BaseOffset + protocol.Offset(n); o >= from && !q.st.Final(o) && q.items[o] == nil {
				q.learn(o, p, now)
			}
		}
		scanned, size = scanned+int(p.header.Count), size+p.size()
		q.read = p.header.Next()
	}
}

// unreadable ends the messages of a batch that nobody can read: they must not hold up others. Their dead letters tell only where they are.
func (q *queue) unreadable(p *page, from protocol.Offset) {
	q.m.cfg.Log.Error("skipping unreadable messages", "partition", q.tp, "subscription", q.s.key.name, "from", from,
		"to", p.header.Next()-1)
	for o := from; o < p.header.Next(); o++ {
		if q.st.Final(o) {
			continue
		}
		j, _ := q.st.Job(o)
		i := &item{offset: o, lease: j.Lease, place: delayed}
		q.items[o] = i
		if j.Outcome != 0 {
			q.mail.add(i, j.Outputs)
			continue
		}
		q.conclude(i, state.Rejected, q.lettersOf(i, state.Rejected), "its batch cannot be read")
		q.m.metrics.ended.WithLabelValues("unreadable").Inc()
	}
}

// learn takes in a message that is not final, with what the state has of it.
func (q *queue) learn(o protocol.Offset, p *page, now int64) *item {
	r := &p.records[o-p.header.BaseOffset]
	i := &item{offset: o, key: string(r.Key), keyed: r.Key != nil, priority: attr.DefaultPriority, place: delayed}
	if len(r.Headers) > 0 {
		a := attr.Parse(r.Headers)
		i.due, i.deliverAt, i.expires, i.priority, i.receiptTo = a.DeliverAt, a.DeliverAt, a.ExpiresAt, a.Priority, a.ReceiptTo
		if i.receiptTo != "" {
			i.publisher = attr.PublisherOf(r.Headers)
		}
		i.comesBack = attr.DiedIn(r.Headers, q.policy.DeadLetterTo)
		q.urgent = q.urgent || a.Priority != attr.DefaultPriority
	}
	q.items[o] = i
	q.restore(i)
	if i.expires != 0 {
		q.valid++
		q.sweeps = min(q.sweeps, q.m.now()+sweepLatest)
	}
	j, tried := q.st.Job(o)
	if tried && q.grantedAhead(o) {
		if q.arriveEarly(i, p.header.Epoch, now) {
			return i
		}
		j, tried = state.Job{}, false
	}
	if tried {
		i.attempts, i.due = j.Attempts, j.At
	}
	switch {
	case j.Outcome != 0:
		q.mail.add(i, j.Outputs)
		return i
	case j.Lease != 0:
		q.shelf.claim(i)
		q.hold(i, j.Lease, q.claimed(o))
		i.woken = true // nobody knows that here: rather hand it out once more than let it wait for a wake-up that has been
	case tried:
		q.shelf.claim(i)
	}
	if i.place == delayed {
		q.arrive(i, now)
	}
	return i
}

// arrive puts a message on the shelf when its time has come.
func (q *queue) arrive(i *item, now int64) {
	i.due = max(i.due, i.deliverAt) // the leader before may have granted it ahead, without having read it
	switch {
	case i.due > now:
		i.place = delayed
		q.clock.set(alarm{at: i.due, i: i})
	case i.first:
		q.shelf.back(i)
	default:
		q.shelf.put(i)
	}
}

// handOut gives what is ready to workers that want it.
func (q *queue) handOut() {
	now := q.m.wall()
	for q.shelf.lone > 0 {
		w := q.s.reserveAlone(q)
		if w == nil {
			break
		}
		i := q.shelf.nextAlone()
		switch {
		case i == nil:
			q.s.clearSuspect(w)
			q.s.unused(w, 1)
		case i.expired(now):
			q.s.clearSuspect(w)
			q.s.unused(w, 1)
			q.end(i, state.Expired, "")
		default:
			i.isolated = w
			q.grant(w, []*item{i})
		}
	}
	for left := maxStep; left > 0 && q.shelf.count > 0; {
		w, n := q.s.reserve(q, min(left, q.shelf.count))
		if w == nil {
			return
		}
		all := q.ready(n, now)
		q.s.unused(w, n-len(all))
		if len(all) == 0 {
			return
		}
		q.grant(w, all)
		left -= len(all)
	}
}

// ready takes up to n messages from the shelf.
func (q *queue) ready(n int, now int64) (all []*item) {
	open, _ := q.st.Jobs()
	fresh := state.MaxOpenJobs - open // so many may be tried for the first time
	var over []*item
	for len(all) < n {
		i := q.shelf.next()
		switch {
		case i == nil:
			n = 0
		case i.expired(now):
			q.end(i, state.Expired, "")
		case i.attempts == 0 && fresh <= 0:
			over = append(over, i)
		default:
			if i.attempts == 0 {
				fresh--
			}
			all = append(all, i)
		}
	}
	for _, i := range over {
		q.shelf.back(i)
	}
	return all
}

// grant hands messages to a worker, once that is committed: in the order given, a parcel for each row of rising offsets.
func (q *queue) grant(w *Worker, all []*item) {
	q.hurry = true
	var p *parcel
	for _, i := range all {
		i.attempts++
		q.hold(i, q.number, w)
		q.change(state.Change{Kind: state.Grant, From: i.offset, Count: 1, Holder: w.holder})
		if p == nil || i.offset < p.offsets[len(p.offsets)-1] || i.lapsed != p.confirm {
			p = q.parcel(i)
			q.parcels = append(q.parcels, handed{w, p})
			continue
		}
		p.add(i)
	}
	q.m.metrics.handed.Add(float64(len(all)))
}

func (p *parcel) add(i *item) {
	i.parcel = p
	p.offsets = append(p.offsets, i.offset)
	p.attempts = append(p.attempts, i.attempts)
}

// parcel returns a new one with one message.
func (q *queue) parcel(i *item) *parcel {
	i.parcel = &parcel{
		q: q, lease: i.lease, stale: q.m.now() + int64(q.policy.LeaseMillis)/2, offsets: []protocol.Offset{i.offset}, attempts: []uint32{i.attempts},
		confirm: i.lapsed,
	}
	return i.parcel
}

// change makes a change here at once, and adds it to this turn's step, to the last one if they are alike and in a row.
func (q *queue) change(c state.Change) {
	q.missed += q.st.ApplyChange(q.number, &c)
	if n := len(q.step.Changes); n > 0 && c.Count > 0 {
		last := &q.step.Changes[n-1]
		same := last.Kind == c.Kind && last.Held == c.Held && last.Holder == c.Holder && last.At == c.At && last.Outcome == c.Outcome && last.Outputs == c.Outputs &&
			last.Text == c.Text
		if same && last.From+protocol.Offset(last.Count) == c.From && last.Count < state.MaxOps {
			last.Count += c.Count
			return
		}
	}
	q.step.Changes = append(q.step.Changes, c)
}

// hold notes that a message is held under a lease which begins now.
func (q *queue) hold(i *item, lease protocol.Lease, by *Worker) {
	i.place, i.lease, i.by, i.woken = held, lease, by, false
	q.held++
	if i.keyed {
		h := q.keys[i.key]
		if h == nil {
			h = new(hands)
			q.keys[i.key] = h
		}
		h.held++
	}
	q.extend(i, q.leaseOf(by))
}

// leaseOf returns how long the leases of a worker last, in ms. It renews them by the length that it was told, also if the policy has a shorter one since.
func (q *queue) leaseOf(w *Worker) int64 {
	if w == nil {
		return int64(q.policy.LeaseMillis)
	}
	return int64(max(q.policy.LeaseMillis, w.lease))
}

// extend lets the lease of a message end in ms milliseconds.
func (q *queue) extend(i *item, ms int64) {
	i.until = q.m.now() + ms
	if q.held == 1 && q.valid == 0 || i.until < q.sweeps {
		q.sweeps = i.until
	}
}

// free takes a message from who has it.
func (q *queue) free(i *item) {
	if i.place != held {
		return
	}
	q.endIsolation(i)
	if i.by != nil {
		q.s.returned(i.by, 1)
	}
	q.held--
	if i.keyed {
		h := q.keys[i.key]
		if h.held--; h.held == 0 {
			delete(q.keys, i.key)
		}
	}
	i.place, i.lease, i.by, i.parcel, i.progress = delayed, 0, nil, nil, notBegun
}

// endIsolation lets the worker that had a suspect take the next one.
func (q *queue) endIsolation(i *item) {
	if i.isolated != nil {
		q.s.clearSuspect(i.isolated)
		i.isolated = nil
	}
}

// forget drops a message that is final.
func (q *queue) forget(i *item) {
	q.shelf.drop(i)
	if i.expires != 0 {
		q.valid--
	}
	delete(q.items, i.offset)
	q.litter++
}

// tidy lets go of messages that ended where they waited, and of their alarms and those of woken keys. Whoever comes to them passes over them, but nobody
// may come. It costs as much as there is, so it waits until as much may be gone.
func (q *queue) tidy() {
	if q.litter < window+len(q.items)+len(q.shelf.pens) {
		return
	}
	q.litter = 0
	q.shelf.tidy()
	q.clock = slices.DeleteFunc(q.clock, func(a alarm) bool {
		if a.i != nil {
			return a.i.place != delayed
		}
		p := q.shelf.pens[a.key]
		return p == nil || p.until != a.at
	})
	heap.Init(&q.clock)
}
