package history

import (
	"github.com/trunkline/trunkline/protocol"
)

// Key is an idempotency key, and what the partition knows of its requests.
type Key struct {
	ID    protocol.ProducerID
	Value []byte
}

// HasKeys reports whether the store has idempotency keys.
func (l *Log) HasKeys() bool { return !l.groups.empty() }

// PutKeys stores keys that were last used no later than now, in Unix ms. They replace earlier ones with their IDs.
func (l *Log) PutKeys(keys []Key, now int64) {
	n := l.groups.push(now)
	group := be.AppendUint64(nil, uint64(now))
	for _, k := range keys {
		group = be.AppendUint64(group, uint64(k.ID))
		l.set(row(rowKey, uint64(k.ID)), append(be.AppendUint64(nil, n), k.Value...))
	}
	l.set(row(rowGroup, n), group)
}

// Key returns the value of a key, or nil. The key may have expired.
func (l *Log) Key(id protocol.ProducerID) []byte {
	if !l.HasKeys() {
		return nil
	}
	r := reader{b: l.get(row(rowKey, uint64(id)))}
	r.uint64()
	return r.b
}

// ExpireKeys deletes the keys of up to so many calls of [Log.PutKeys] whose window has ended. It reports whether it has
// left some.
func (l *Log) ExpireKeys(now int64, groups int) (more bool) {
	window := protocol.IdempotencyWindow.Milliseconds()
	for range groups {
		if l.groups.misdated(now, window) {
			l.groups.firstAt = now
		}
		if !l.groups.expired(now, window) {
			return false
		}
		n := l.groups.first
		for ids := (reader{b: l.pop(&l.groups, rowGroup)}); len(ids.b) > 0; {
			key := row(rowKey, ids.uint64())
			// A key that was used again is in a later group.
			if value := l.get(key); len(value) >= 8 && be.Uint64(value) == n {
				l.delete(key, uint64(len(value)))
			}
		}
	}
	return l.groups.expired(now, window)
}
