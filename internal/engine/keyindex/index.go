package keyindex

import (
	"bytes"
	"cmp"
	"hash/crc32"
	"slices"
	"strconv"

	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// Index changes a store and its summary for one operation. It keeps nothing between operations, so the rows and the
// summary are the whole state, and a snapshot can copy them as they are. The package comment lists their invariants.
//
// The first error of the store is final: later calls do nothing useful, and Finish returns it. The rules can therefore
// be written without error checks. The replica cannot continue after such an error, because the operation may be half
// applied.
type Index struct {
	// KeepsExpiry makes a write that requires a revision, and has no time to live of its own, keep the key's expiry.
	KeepsExpiry bool

	store   Store
	summary *Summary
	err     error
	buf     []byte

	enqueued int // bytes that this operation has given to Enqueue
}

// Begin returns an Index for one operation. The caller must call Finish.
func Begin(store Store, summary *Summary) *Index { return &Index{store: store, summary: summary} }

// Finish stores the summary and returns the first error.
func (x *Index) Finish() error {
	x.set(row(rowSummary), x.summary.Append(x.buf[:0]))
	return x.err
}

// Err returns the first error. It replaces Finish after an operation that only reads.
func (x *Index) Err() error { return x.err }

func (x *Index) fail(err error) { x.err = cmp.Or(x.err, err) }

func (x *Index) set(key, value []byte) { x.fail(x.store.Set(key, value)) }

func (x *Index) add(key, value []byte) { x.fail(x.store.Insert(key, value)) }

func (x *Index) delete(key []byte) { x.fail(x.store.Delete(key)) }

func (x *Index) entry(key []byte) *Entry {
	e, err := readEntry(x.store, key)
	x.fail(err)
	return e
}

// Write is a record with the options from its headers.
type Write struct {
	batch.Record
	attr.KeyOptions

	holes protocol.Offset // offsets without a record that precede this one in a sparse batch
}

// NewWrite returns a record with its options, or the reason why a compacted topic cannot take it.
func NewWrite(r batch.Record) (w Write, err error) {
	w.Record = r
	switch w.KeyOptions, err = attr.ParseKeyOptions(r.Headers); {
	case err != nil:
	case r.Key == nil:
		err = protocol.Errorf(protocol.CodeInvalidRequest, "the topic is compacted, so every record needs a key")
	case len(r.Key) > protocol.MaxKeyBytes:
		err = protocol.Errorf(protocol.CodeInvalidRequest, "a key has %d bytes, but a compacted topic allows at most %d", len(r.Key), protocol.MaxKeyBytes)
	case batch.EncodedSize(&r) > batch.MaxSparseRecordBytes:
		err = protocol.Errorf(protocol.CodeRecordTooLarge, "a compacted topic allows records of at most %d bytes", batch.MaxSparseRecordBytes)
	}
	return w, err
}

// Decode returns the records of a batch that has passed batch.Check, or the reason why a compacted topic cannot take
// it. The records alias b or buffer; see batch.ReadOptions.
func Decode(b, buffer []byte) ([]Write, error) {
	it, err := batch.Records(b, batch.ReadOptions{Checked: true, Buffer: buffer})
	if err != nil {
		return nil, err
	}
	writes := make([]Write, 0, min(it.Header().Count, 1024))
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		w, err := NewWrite(r)
		if err != nil {
			return nil, err
		}
		writes = append(writes, w)
	}
	return writes, it.Err()
}

// Rejects returns CodeConditionFailed or CodeLeaseNotFound if a record's requirement does not hold before the batch,
// and otherwise 0.
func (x *Index) Rejects(writes []Write) protocol.Code {
	for i := range writes {
		w := &writes[i]
		if x.lacksLease(w.Lease) || x.lacksLease(w.ReleaseLease) {
			return protocol.CodeLeaseNotFound
		}
		if w.Conditional && x.entry(w.Key).Revision() != w.IfRevision {
			return protocol.CodeConditionFailed
		}
	}
	return 0
}

// lacksLease reports whether a write names a lease that it cannot use. The ID 0 names none.
func (x *Index) lacksLease(id protocol.LeaseID) bool { return id != 0 && !x.lease(id).usable() }

// rowOverhead is at least the difference between the size of an o row and the encoded size of its record.
const rowOverhead = 96

// Fits reports whether the partition stays within its limits after the batch, or at least does not grow. The writes are
// those of a batch that is appended in the epoch and at the time that h gives.
func (x *Index) Fits(h *batch.Header, writes []Write) bool {
	s := x.summary
	within := func(n, before, limit uint64) bool { return limit == 0 || n <= limit || n <= before }
	keys, size := s.Keys+uint64(len(writes)), s.Bytes
	for i := range writes {
		size += uint64(batch.EncodedSize(&writes[i].Record) + rowOverhead + 2*len(writes[i].Headers))
	}
	if within(keys, s.Keys, s.MaxKeys) && within(size, s.Bytes, s.MaxBytes) {
		return true // this estimate reads no rows
	}
	then, seen := *s, map[string]*Entry{}
	for i := range writes {
		w := &writes[i]
		old, again := seen[string(w.Key)]
		if !again {
			old = x.entry(w.Key)
		}
		if old != nil {
			then.count(old, -1)
		}
		e := x.encode(h, 0, w)
		then.count(e, 1)
		seen[string(w.Key)] = e
	}
	return within(then.Keys, s.Keys, s.MaxKeys) && within(then.Bytes, s.Bytes, s.MaxBytes)
}

// encode leaves the o row of a write in x.buf, and returns its entry.
func (x *Index) encode(h *batch.Header, offset protocol.Offset, w *Write) *Entry {
	r := Record{Record: w.Record, Epoch: h.Epoch, AppendTime: h.AppendTime}
	ttl := x.ttlOf(w, h.AppendTime)
	if ttl != w.TTLMillis && w.Value != nil {
		r.addTTL(ttl)
	}
	x.buf = r.append(x.buf[:0])
	e := &Entry{Offset: offset, AppendTime: h.AppendTime, Deleted: w.Value == nil, size: uint64(len(x.buf)), crc: crc32.Checksum(x.buf, castagnoli)}
	if e.Deleted {
		return e
	}
	e.Lease, e.owns, e.value = w.Lease, w.OwnsPrefix, inline(w.Value)
	if ttl > 0 {
		e.ExpiresAt = h.AppendTime + ttl
	}
	return e
}

// ttlOf returns the time to live of a write, which is 0 if it has none.
func (x *Index) ttlOf(w *Write, nowMs int64) int64 {
	ttl := cmp.Or(w.TTLMillis, int64(min(x.summary.TTLMillis, attr.MaxTTLMillis)))
	conditionalUpdate := w.IfRevision != 0 && w.Value != nil
	if !x.KeepsExpiry || w.TTLMillis != 0 || !conditionalUpdate {
		return ttl
	}
	switch old := x.entry(w.Key); {
	case old.Revision() == 0, old.Lease != 0: // the write unbinds a key whose life was that of its session
		return ttl
	case old.ExpiresAt != 0 && old.ExpiresAt-old.AppendTime < attr.MaxTTLMillis:
		return max(old.ExpiresAt-nowMs, 1)
	case ttl == 0:
		return 0
	}
	return attr.MaxTTLMillis
}

// addTTL records an inherited time to live in a header, if the record has room for one. The topic's setting may change,
// and an export must know when each key expires.
func (r *Record) addTTL(ms int64) {
	with := r.Record
	with.Headers = append(slices.Clip(r.Headers), batch.HeaderField{Key: attr.TTL, Value: strconv.AppendInt(nil, ms, 10)})
	if len(with.Headers) <= protocol.MaxRecordHeaders && batch.EncodedSize(&with) <= batch.MaxSparseRecordBytes {
		r.Record = with
	}
}

// Append makes the records of a batch the latest of their keys. The header has their place in the log.
func (x *Index) Append(h *batch.Header, writes []Write) {
	// If MaxBytes was lowered, the tombstones above it stay, but do not grow.
	tombstoneLimit := max(x.summary.MaxBytes, x.summary.TombstoneBytes)
	s := x.summary
	if s.Mode != Bucket {
		x.roll(h)
		if len(writes) > 0 {
			s.sentTotal += h.SentSize()
		}
	}
	for i := range writes {
		w, offset := &writes[i], h.BaseOffset+protocol.Offset(i)+writes[i].holes
		if w.Key == nil || offset < s.Next { // compaction drops the former, and retention has removed the latter
			continue
		}
		e := x.encode(h, offset, w)
		x.add(row(rowRecord, uint64(offset)), x.buf)
		if s.Mode != Bucket {
			s.segmentRowBytes, s.dirtyRowBytes, s.rowTotal = s.segmentRowBytes+e.size, s.dirtyRowBytes+e.size, s.rowTotal+e.size
		}
		if old := x.entry(w.Key); old != nil {
			x.supersede(old, offset)
			if old.owns != nil && !bytes.Equal(old.owns, e.owns) {
				x.enqueue(pending{prefix: old.owns, below: offset})
			}
		}
		x.insert(w.Key, e)
		if w.ReleaseLease != 0 {
			x.endLease(w.ReleaseLease)
		}
	}
	s.Next = h.Next()
	if s.MaxBytes != 0 {
		x.trimTombstones(tombstoneLimit)
	}
}

// insert writes the rows of an entry, apart from its record.
func (x *Index) insert(key []byte, e *Entry) {
	x.buf = e.append(x.buf[:0])
	x.set(keyRow(key), x.buf)
	x.summary.count(e, 1)
	if e.Deleted {
		x.add(row(rowTombstone, uint64(e.Offset)), appendBytes(appendVarints(x.buf[:0], uint64(e.AppendTime)), key))
	}
	if e.ExpiresAt != 0 {
		x.add(row(rowExpiry, uint64(e.ExpiresAt), uint64(e.Offset)), appendBytes(x.buf[:0], key))
		x.summary.noteExpiry(e.ExpiresAt)
	}
	if e.Lease != 0 {
		x.set(row(rowBinding, uint64(e.Lease), uint64(e.Offset)), appendBytes(x.buf[:0], key))
	}
}

// remove deletes the rows of an entry, apart from its k row.
func (x *Index) remove(e *Entry) {
	x.fail(x.store.DeleteSized(row(rowRecord, uint64(e.Offset)), e.size))
	x.unlink(e)
}

// drop deletes all rows of an entry, without a tombstone.
func (x *Index) drop(key []byte, e *Entry) {
	x.remove(e)
	x.delete(keyRow(key))
	if e.Deleted && !injected.Bug("bug.unreported-purge") {
		x.summary.Purged = e.Offset + 1
	}
}

// unlink deletes the rows of an entry, apart from its k row and its record.
func (x *Index) unlink(e *Entry) {
	x.summary.count(e, -1)
	if e.Deleted {
		x.delete(row(rowTombstone, uint64(e.Offset)))
	}
	if e.ExpiresAt != 0 {
		x.delete(row(rowExpiry, uint64(e.ExpiresAt), uint64(e.Offset)))
	}
	if e.Lease != 0 && !injected.Bug("bug.stale-lease-binding") {
		x.delete(row(rowBinding, uint64(e.Lease), uint64(e.Offset)))
	}
}
