package access

import (
	"sync"
	"sync/atomic"

	"github.com/trunkline/trunkline/protocol/wire"
)

// State is what the metadata keeps. It never changes.
type State struct {
	On      bool      // access control is on
	Decided bool      // it was turned on or off at some time: what a founder was told to begin with is over
	Records []*Record // by name
	// Strict is the flag by which brokers of release 0.4 choose the checks that this release always makes. No Table reads it.
	Strict bool
	// OpenReplies is set while some broker knows no reply topics, which are then ordinary ones. It is not stored.
	OpenReplies bool
}

// With returns the state with other identities.
func (s *State) With(records []*Record) *State {
	next := *s
	next.Records = records
	return &next
}

// NewRecord returns the record of an identity as it was encoded. What this release cannot read has no rights.
func NewRecord(name string, revision uint64, encoded []byte) *Record {
	r := &Record{Revision: revision, Encoded: encoded}
	if r.Identity.Decode(encoded) != nil {
		r.Identity = wire.Identity{}
	}
	r.Name = name
	return r
}

// TableCache holds the table of the newest state, and rebuilds it when the state changes. It must not be copied.
type TableCache struct {
	newest   func() *State
	internal internalTopics
	sources  deadLetterSources
	mu       sync.Mutex // held while a table is made
	cached   atomic.Pointer[cachedTable]
}

type cachedTable struct {
	of    *State
	table *Table
}

// NewTableCache returns a cache for the state that newest returns. hasInternalTopic, which may be nil,
// reports whether an internal topic exists. Both must be fast.
func NewTableCache(newest func() *State, hasInternalTopic func(name string) bool) *TableCache {
	return &TableCache{newest: newest, internal: hasInternalTopic}
}

// FollowDeadLetters gives the cache a fast function that returns the topic for whose dead letters the brokers have
// created another, or "". It must be called before Table.
func (b *TableCache) FollowDeadLetters(sourceOf func(topic string) string) { b.sources = sourceOf }

// Table returns the table of the newest state.
func (b *TableCache) Table() *Table {
	s := b.newest()
	if p := b.cached.Load(); p != nil && p.of == s {
		return p.table
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	s = b.newest() // the state may have changed while this call waited
	before := b.cached.Load()
	if before != nil && before.of == s {
		return before.table
	}
	p := &cachedTable{of: s}
	if before == nil {
		p.table = NewTable(s, &Table{internal: b.internal, sources: b.sources})
	} else {
		p.table = NewTable(s, before.table)
	}
	b.cached.Store(p)
	return p.table
}
