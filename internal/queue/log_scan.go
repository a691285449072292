package queue

import (
	"slices"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	// readAhead is how many ready messages are read ahead of the workers. If any message has a priority, all are read,
	// up to maxItems.
	readAhead = 1000
	// maxScan and maxScanBytes bound what one iteration reads.
	maxScan      = 20_000
	maxScanBytes = 8 << 20
)

// scan reads the log until enough messages are ready.
func (q *queue) scan() {
	now := q.m.wallMillis()
	q.fireTimers(now) // or a message that is read now could overtake an earlier one with the same due time
	// At the bounds, messages that leave wake the queue. Pregranted ones are always read, to be delivered or released.
	room := func() bool {
		if len(q.items) >= maxItems {
			return false
		}
		if q.ready.count < readAhead {
			return true
		}
		q.hasPriorities = q.hasPriorities || q.scanForPriority()
		return q.hasPriorities
	}
	q.atEnd, q.readFailed = false, false
	for scanned, size := 0, 0; room() || q.isPregranted(q.scanPos); {
		if scanned >= maxScan || size >= maxScanBytes {
			wait.Signal(q.wake)
			return
		}
		from := q.st.NextOpen(q.scanPos)
		p, err := q.cache.get(from)
		if err != nil { // retention passed it, or the log is closed: the next iteration sees that
			q.readFailed = true
			return
		}
		if p == nil {
			q.atEnd, q.scanPos = true, from
			if len(q.items) == 0 {
				q.cache.clear()
			}
			return
		}
		if p.aborted() {
			q.passAborted(from, p.header.Next())
		} else if p.records == nil {
			q.rejectUnreadable(p, from)
		}
		for n := range p.records {
			if o := p.header.BaseOffset + protocol.Offset(n); o >= from && !q.st.Final(o) && q.items[o] == nil && !q.passUnselected(o, &p.records[n]) {
				q.loadItem(o, p, now)
			}
		}
		scanned, size = scanned+int(p.header.Count), size+p.size()
		q.scanPos = p.header.Next()
	}
}

// rejectUnreadable rejects the messages of a batch that cannot be decoded, so that they block no others. Their dead
// letters record only their position.
func (q *queue) rejectUnreadable(p *decodedBatch, from protocol.Offset) {
	q.m.cfg.Log.Error("skipping unreadable messages", "partition", q.tp, "subscription", q.s.key.name, "from", from,
		"to", p.header.Next()-1)
	for o := from; o < p.header.Next(); o++ {
		if q.st.Final(o) {
			continue
		}
		j, _ := q.st.Job(o)
		i := &item{offset: o, lease: j.Lease, state: stateDelayed}
		q.items[o] = i
		if j.Outcome != 0 {
			q.outboxes.add(i, j.Outputs)
			continue
		}
		q.finishWithOutputs(i, state.Rejected, q.outputsFor(i, state.Rejected), "its batch cannot be read")
		q.m.metrics.ended.WithLabelValues("unreadable").Inc()
	}
}

// loadItem creates the item of a message that is not final, from its record and the replicated state.
func (q *queue) loadItem(o protocol.Offset, p *decodedBatch, now int64) *item {
	r := &p.records[o-p.header.BaseOffset]
	i := &item{offset: o, key: string(r.Key), keyed: r.Key != nil, priority: attr.DefaultPriority, state: stateDelayed}
	if len(r.Headers) > 0 {
		a := attr.Parse(r.Headers)
		i.due, i.deliverAt, i.expires, i.priority, i.receiptTo = a.DeliverAt, a.DeliverAt, a.ExpiresAt, a.Priority, a.ReceiptTo
		if i.receiptTo != "" && protocol.IsGroupQueue(q.s.key.name) { // an MQTT client acknowledges a message's arrival, not its work
			i.receiptTo = ""
		}
		if i.receiptTo != "" {
			i.publisher = attr.PublisherOf(r.Headers)
		}
		i.wouldLoop = attr.DiedIn(r.Headers, q.policy.DeadLetterTo)
		q.hasPriorities = q.hasPriorities || a.Priority != attr.DefaultPriority
	}
	q.items[o] = i
	q.restoreExpiryState(i)
	if i.expires != 0 {
		q.expiring++
		q.nextSweep = min(q.nextSweep, q.m.monotonicMillis()+maxSweepInterval)
	}
	j, tried := q.st.Job(o)
	if tried && q.isPregranted(o) {
		if q.usePregrant(i, p.header.Epoch, now) {
			return i
		}
		j, tried = state.Job{}, false
	}
	if tried {
		i.attempts, i.due = j.Attempts, j.At
	}
	switch {
	case j.Outcome != 0:
		q.outboxes.add(i, j.Outputs)
		return i
	case j.Lease != 0:
		q.ready.markHead(i)
		q.startLease(i, j.Lease, q.takeOwner(o))
		i.woken = true // unknown here; an extra delivery is better than a missed wake-up
	case tried:
		q.ready.markHead(i)
	}
	if i.state == stateDelayed {
		q.schedule(i, now)
	}
	return i
}

// loadAttempted loads the messages that were delivered before. In an ordered subscription they are the heads of their
// keys, even if older messages were published with a delay.
func (q *queue) loadAttempted() {
	if !q.policy.Ordered {
		return
	}
	tried, now := q.openOffsetsFrom(0), q.m.wallMillis()
	q.ready.keys, q.timers = make(map[string]*keyQueue, len(tried)), slices.Grow(q.timers, len(tried))
	var p *decodedBatch
	for _, o := range tried {
		if p == nil || o >= p.header.Next() {
			var err error
			if p, err = q.cache.get(o); q.stopped() {
				return
			} else if err != nil || p == nil {
				continue // scan will handle it
			}
		}
		if p.records == nil {
			continue
		}
		q.loadItem(o, p, now)
		if q.st.NextOpen(q.scanPos) == o { // scan need not read it again
			q.scanPos = o + 1
		}
	}
}

// openOffsetsFrom returns the sorted offsets, starting at from, for which the state has a job.
func (q *queue) openOffsetsFrom(from protocol.Offset) (all []protocol.Offset) {
	_, jobs := q.st.Jobs()
	for o := range jobs {
		if o >= from {
			all = append(all, o)
		}
	}
	slices.Sort(all)
	return all
}

// findItem returns the item of a message that is not final, or nil if the message cannot be read.
func (q *queue) findItem(o protocol.Offset) *item {
	if i := q.items[o]; i != nil || o < q.scanPos || q.isPregranted(o) {
		return i
	}
	p, err := q.cache.get(o)
	if err != nil || p == nil || p.records == nil {
		return nil
	}
	return q.loadItem(o, p, q.m.wallMillis())
}

// applyRetention skips the messages that retention has removed from the log.
func (q *queue) applyRetention() {
	start, _ := q.p.Bounds()
	if start <= q.st.Floor {
		return
	}
	floor, ended := q.st.Floor, q.st.FinalCount()
	q.skip(start)
	// Everything that the floor has passed is lost unless it was final, whether or not it was in memory.
	q.countRemoved(uint64(q.st.Floor-floor) - (ended - q.st.FinalCount()))
}

// scanForPriority reports whether a message with a priority lies beyond the scan position, within the range that scan
// could load. It keeps nothing, so a backlog without priorities takes no memory, yet an urgent message at its end is
// found.
func (q *queue) scanForPriority() bool {
	q.priorityScanPos = max(q.priorityScanPos, q.scanPos)
	_, end := q.p.Bounds()
	var raw []byte
	for size := 0; q.priorityScanPos < min(end, q.scanPos+maxItems); {
		if size >= maxScanBytes {
			wait.Signal(q.wake)
			return false
		}
		var err error
		if raw, err = q.p.Read(q.priorityScanPos, readBytes, raw[:0]); err != nil || len(raw) == 0 {
			return false // scan will handle it
		}
		for rest := raw; len(rest) > 0 && size < maxScanBytes; {
			var one []byte
			if one, rest, err = batch.Split(rest); err != nil {
				return false
			}
			p := decodeBatch(one)
			if slices.ContainsFunc(p.records, hasPriority) {
				return true
			}
			q.priorityScanPos, size = p.header.Next(), size+p.size()
		}
	}
	return false
}

func hasPriority(r batch.Record) bool { return attr.Parse(r.Headers).Priority != attr.DefaultPriority }
