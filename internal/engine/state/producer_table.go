package state

import (
	"time"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// namedProducerExpiry is how long a named producer must not have been used before its place may go to another one.
	namedProducerExpiry = int64(24 * time.Hour / time.Millisecond)
	// anonymousShare reserves limit/anonymousShare places for anonymous producers, however many named ones there are.
	anonymousShare = 10
)

// producerTable holds the producers of a partition. The order in which they are forgotten is that of the log, never
// that of a map, because every replica must forget the same one.
type producerTable struct {
	limit     int
	byID      map[protocol.ProducerID]*producer
	names     int // how many are named
	keyCount  int // how many are idempotency keys, which do not count as named
	keys      usageList
	anonymous usageList
	named     usageList // empty until tracksUse is set
	tracksUse bool      // false only in a legacy state; see startTrackingUse
	now       int64     // leader's time of the command that is being applied, Unix ms

	history    *history.Log // has the idempotency keys that are not in byID
	storesKeys bool         // the command that is being applied may move keys there
}

func newProducerTable(limit int, log *history.Log) producerTable {
	return producerTable{limit: limit, history: log, byID: make(map[protocol.ProducerID]*producer)}
}

// admit adds a new producer, or returns nil if there is no room. It makes room by evicting the least recently used
// anonymous producer. If the new producer is named and all places for names are taken, it evicts the least recently
// used named one, provided that one has been idle for namedProducerExpiry.
func (t *producerTable) admit(id protocol.ProducerID, epoch protocol.ProducerEpoch) *producer {
	if isIdempotencyKey(id, epoch) {
		return t.admitKey(id)
	}
	names, others := t.names, 1
	if id.Named() {
		if t.names >= t.limit && !t.evictIdle() {
			return nil
		}
		names, others = t.names+1, 0
	}
	room := t.anonymousRoom(names)
	if others > room {
		return nil
	}
	for len(t.byID)-t.names-t.keyCount+others > room {
		t.remove(t.anonymous.oldest)
	}
	return t.insert(&producer{id: id, epoch: epoch, used: t.useTime()})
}

// anonymousRoom returns how many anonymous producers fit beside so many named ones.
func (t *producerTable) anonymousRoom(names int) int {
	if !t.tracksUse {
		return t.limit - names
	}
	return max(t.limit-names, t.limit/anonymousShare, 1)
}

// turnedOverWithin reports whether the table is full of anonymous producers that were all used within the last so
// many ms.
func (t *producerTable) turnedOverWithin(millis uint64) bool {
	l := t.anonymous
	full := len(t.byID)-t.names-t.keyCount >= t.anonymousRoom(t.names)
	return full && l.oldest != nil && uint64(max(0, max(t.now, l.newest.used)-l.oldest.used)) <= millis
}

// evictIdle removes the least recently used named producer if it has been idle for long enough.
func (t *producerTable) evictIdle() bool {
	p := t.named.oldest
	if p == nil {
		return false
	}
	p.used = min(p.used, t.now) // a leader's clock was ahead: it must not keep the place for ever
	if t.now-p.used < namedProducerExpiry {
		return false
	}
	t.remove(p)
	return true
}

// useTime returns the time of a use in the command that is being applied.
func (t *producerTable) useTime() int64 {
	if !t.tracksUse {
		return 0
	}
	return t.now
}

// listOf returns the usage list that p belongs to, nil if it belongs to none.
func (t *producerTable) listOf(p *producer) *usageList {
	switch {
	case isIdempotencyKey(p.id, p.epoch):
		return &t.keys
	case !p.id.Named():
		return &t.anonymous
	case t.tracksUse:
		return &t.named
	}
	return nil
}

// insert adds p as the most recently used one, without regard to the bound.
func (t *producerTable) insert(p *producer) *producer {
	t.byID[p.id] = p
	if isIdempotencyKey(p.id, p.epoch) {
		t.keyCount++
	} else if p.id.Named() {
		t.names++
	}
	if l := t.listOf(p); l != nil {
		l.push(p)
	}
	return p
}

func (t *producerTable) remove(p *producer) {
	delete(t.byID, p.id)
	if isIdempotencyKey(p.id, p.epoch) {
		t.keyCount--
	} else if p.id.Named() {
		t.names--
	}
	t.listOf(p).remove(p)
}

// touch makes p the most recently used one.
func (t *producerTable) touch(p *producer) {
	p.used = t.useTime()
	if l := t.listOf(p); l != nil && l.newest != p {
		l.remove(p)
		l.push(p)
	}
}

// ordered returns all producers in the order of the checkpoint: named ones, idempotency keys, then anonymous ones.
// Within each group the least recently used comes first.
func (t *producerTable) ordered() []*producer {
	if !t.tracksUse {
		return t.legacyOrdered()
	}
	all := make([]*producer, 0, len(t.byID))
	return t.anonymous.appendTo(t.keys.appendTo(t.named.appendTo(all)))
}

// usageList links producers in the order of their last use.
type usageList struct{ oldest, newest *producer }

// push adds p as the newest.
func (l *usageList) push(p *producer) {
	p.older, p.newer = l.newest, nil
	if l.newest != nil {
		l.newest.newer = p
	} else {
		l.oldest = p
	}
	l.newest = p
}

func (l *usageList) remove(p *producer) {
	if p.older != nil {
		p.older.newer = p.newer
	} else {
		l.oldest = p.newer
	}
	if p.newer != nil {
		p.newer.older = p.older
	} else {
		l.newest = p.older
	}
	p.older, p.newer = nil, nil
}

// appendTo appends the producers, oldest first.
func (l *usageList) appendTo(dst []*producer) []*producer {
	for p := l.oldest; p != nil; p = p.newer {
		dst = append(dst, p)
	}
	return dst
}
