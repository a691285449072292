package keyserver

import (
	"bytes"
	"cmp"

	"github.com/trunkline/trunkline/internal/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The bounds on one list. Tombstones count only as rows.
const (
	maxListEntries = 1000
	maxListBytes   = 256 << 10
	maxListRows    = 10_000
)

// overhead is about what a response or an entry adds to its keys and values.
const overhead = 32

func responseSize(m *wire.KeyResponse) int {
	size := overhead + len(m.Message) + len(m.Resume)
	for i := range m.Entries {
		size += overhead + len(m.Entries[i].Key) + len(m.Entries[i].Value)
	}
	return size
}

func describe(key []byte, e *keyindex.Entry) wire.KeyEntry {
	return wire.KeyEntry{Key: key, Revision: e.Revision(), AppendTime: uint64(e.AppendTime), ExpiresAt: uint64(e.ExpiresAt), Lease: e.Lease}
}

// get adds the entry of a key to m, if the key has a value.
func get(v *keyindex.View, key []byte, m *wire.KeyResponse) error {
	e, err := v.Entry(key)
	if err != nil || e.Revision() == 0 {
		return err
	}
	value, err := v.Value(e)
	if err != nil {
		return err
	}
	m.Entries = append(m.Entries, describe(key, e))
	m.Entries[0].Value = value
	return hideEndedLeases(v, m.Entries)
}

// list adds one page of entries to m, and returns how many rows it has read.
func list(v *keyindex.View, r *wire.KeyRequest, m *wire.KeyResponse) (rows int, err error) {
	limit, size := int(min(cmp.Or(r.Limit, maxListEntries), maxListEntries)), 0
	err = v.Entries(r.Key, r.From, func(key []byte, e keyindex.Entry) bool {
		if rows == maxListRows || !e.Deleted && (len(m.Entries) == limit || size+overhead+len(key) > maxListBytes) {
			m.More, m.Resume = true, bytes.Clone(key)
			return false
		}
		if rows++; !e.Deleted {
			m.Entries = append(m.Entries, describe(bytes.Clone(key), &e))
			size += overhead + len(key)
		}
		return true
	})
	if err != nil {
		return rows, err
	}
	return rows, hideEndedLeases(v, m.Entries)
}

// hideEndedLeases removes the leases that have ended from entries. A key keeps the ID of a lease that was released.
func hideEndedLeases(v *keyindex.View, entries []wire.KeyEntry) error {
	var checked protocol.LeaseID // neighbouring keys often share a lease
	var live bool
	for i := range entries {
		e := &entries[i]
		if e.Lease != 0 && e.Lease != checked {
			l, err := v.Lease(e.Lease)
			if err != nil {
				return err
			}
			checked, live = e.Lease, l != nil
		}
		if !live {
			e.Lease = 0
		}
	}
	return nil
}
