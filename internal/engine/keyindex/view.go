package keyindex

import (
	"bytes"
	"cmp"
	"hash/crc32"
	"math"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// View reads an index at one moment. Its Reader must not change while the View is in use.
type View struct {
	Summary
	r Reader
}

// NewView returns a view of a store. An empty store is an index without keys.
func NewView(r Reader) (*View, error) {
	v := &View{r: r}
	b, err := r.Get(row(rowSummary))
	if err == nil && b != nil {
		v.Summary, err = ParseSummary(b)
	}
	return v, err
}

func readEntry(r Reader, key []byte) (*Entry, error) {
	b, err := r.Get(keyRow(key))
	if b == nil {
		return nil, err
	}
	e, err := parseEntry(b)
	return &e, err
}

func readLease(r Reader, id protocol.LeaseID) (*Lease, error) {
	b, err := r.Get(row(rowLease, uint64(id)))
	if b == nil {
		return nil, err
	}
	l, err := parseLease(id, b)
	return &l, err
}

// Entry returns the entry of a key, or nil if it has neither a value nor a tombstone. Here and in Entries, a
// key that has ended counts as deleted.
func (v *View) Entry(key []byte) (*Entry, error) {
	e, err := readEntry(v.r, key)
	if err != nil {
		return nil, err
	}
	return e, v.hideEnded(key, e)
}

// Value returns the value of an entry that is not a tombstone.
func (v *View) Value(e *Entry) ([]byte, error) {
	if e.value != nil {
		return e.value, nil
	}
	r, err := v.Record(e.Offset)
	if err != nil {
		return nil, err
	}
	return r.Value, nil
}

// Record returns the record at the offset of an entry.
func (v *View) Record(offset protocol.Offset) (*Record, error) {
	b, err := v.r.Get(row(rowRecord, uint64(offset)))
	if err != nil {
		return nil, err
	}
	r := &Record{}
	return r, r.parse(offset, b)
}

// Lease returns a lease, or nil if it has ended.
func (v *View) Lease(id protocol.LeaseID) (*Lease, error) { return readLease(v.r, id) }

// scan is Reader.Scan for a visit that can fail.
func (v *View) scan(from, to []byte, visit func(key, value []byte) (bool, error)) error {
	var failed error
	err := v.r.Scan(from, to, func(key, value []byte) (more bool) {
		more, failed = visit(key, value)
		return more && failed == nil
	})
	return cmp.Or(err, failed)
}

// Entries visits the keys that have a prefix and are at least from, including those with tombstones, in order, until
// visit returns false. The key is valid only during the call.
func (v *View) Entries(prefix, from []byte, visit func(key []byte, e Entry) bool) error {
	if bytes.Compare(from, prefix) < 0 {
		from = prefix
	}
	first, end := keyRow(from), after(keyRow(prefix))
	if bytes.Compare(first, end) >= 0 {
		return nil
	}
	return v.scan(first, end, func(key, value []byte) (bool, error) {
		e, err := parseEntry(value)
		if err == nil {
			err = v.hideEnded(key[1:], &e)
		}
		return err == nil && visit(key[1:], e), err
	})
}

// Records visits the records and tombstones with offsets from from up to, but excluding, until, in order, until visit
// returns false. The record is valid only during the call. In a bucket, each is the latest of its key.
func (v *View) Records(from, until protocol.Offset, visit func(*Record) bool) error {
	if from >= until {
		return nil
	}
	var r Record
	return v.scan(row(rowRecord, uint64(from)), row(rowRecord, uint64(until)), func(key, value []byte) (bool, error) {
		err := r.parse(protocol.Offset(be.Uint64(key[1:])), value)
		return err == nil && visit(&r), err
	})
}

// AllLeases visits the leases that have not ended.
func (v *View) AllLeases(visit func(Lease)) error {
	return v.scan(row(rowLease), after(row(rowLease)), func(key, value []byte) (bool, error) {
		l, err := parseLease(protocol.LeaseID(be.Uint64(key[1:])), value)
		visit(l)
		return true, err
	})
}

// AddTo adds the record to a range of sparse batches.
func (r *Record) AddTo(w *batch.SparseWriter) error {
	return w.Add(&batch.Header{Epoch: r.Epoch, AppendTime: r.AppendTime}, r.Offset, &r.Record)
}

// Read appends sparse batches that begin at from and end at or before until. They hold at least one record if there is
// one, and further ones only up to about maxBytes.
func (v *View) Read(from, until protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	var w batch.SparseWriter
	var failed error
	w.Reset(dst, from)
	err := v.Records(from, until, func(r *Record) bool {
		if size := w.Len() - len(dst); size > 0 && size+2*batch.HeaderSize+batch.EncodedSize(&r.Record) > maxBytes {
			until = r.Offset
			return false
		}
		failed = r.AddTo(&w)
		return failed == nil
	})
	if err = cmp.Or(err, failed); err != nil {
		return dst, err
	}
	return w.Finish(until), nil
}

// Never is what NextSweep returns if nothing is waiting to be deleted.
const Never = math.MaxInt64

// NextSweep returns the earliest time, in Unix milliseconds, at which [Index.Sweep] has something to do.
func (v *View) NextSweep() (int64, error) {
	due, err := v.nextExpiry()
	purges := v.TombstoneMillis != 0 && v.Tombstones != 0
	if err != nil || due == 0 || !purges {
		return due, err
	}
	err = v.scan(row(rowTombstone, uint64(v.Purged)), after(row(rowTombstone)), func(_, value []byte) (bool, error) {
		d := decoder{b: value}
		due = min(due, v.purgeTime(int64(d.varint())))
		return false, d.err
	})
	return due, err
}

func (v *View) nextExpiry() (due int64, err error) {
	if v.pendingFirst < v.pendingEnd {
		return 0, nil
	}
	due = Never
	err = v.r.Scan(row(rowExpiry, v.expiredTo), after(row(rowExpiry)), func(key, _ []byte) bool {
		due = int64(be.Uint64(key[1:]))
		return false
	})
	return due, err
}

// OffsetForTime returns the offset of the first record below until that was appended at ms or later, or until if there
// is none.
func (v *View) OffsetForTime(ms int64, until protocol.Offset) (protocol.Offset, error) {
	_, found, err := v.searchTime(ms, until)
	return found, err
}

// AgePoint returns the offset after the last record below until that was appended before ms, or 0. Retention must not
// go further: the offsets that compaction has emptied may be young, and a consumer there must not find itself out of
// range.
func (v *View) AgePoint(ms int64, until protocol.Offset) (protocol.Offset, error) {
	point, _, err := v.searchTime(ms, until)
	return point, err
}

func (v *View) searchTime(ms int64, until protocol.Offset) (low, found protocol.Offset, err error) {
	found = until
	for high := until; low < high; {
		middle, end := low+(high-low)/2, high
		high = middle
		err := v.Records(middle, end, func(r *Record) bool {
			if r.AppendTime >= ms {
				found = r.Offset
			} else {
				low, high = r.Offset+1, end
			}
			return false
		})
		if err != nil {
			return 0, 0, err
		}
	}
	return low, found, nil
}

// Rows visits the rows from the given row key on, in order, until visit returns false. Setting them all in an empty
// store copies the index. The arguments of visit are valid only during the call.
func (v *View) Rows(from []byte, visit func(key, value []byte) bool) error {
	return v.r.Scan(from, []byte{0xff}, visit)
}

// Verify reads all rows, and checks them against the summary. It calls progress with the size of each row, and stops
// with its error.
func (v *View) Verify(progress func(bytes int) error) error {
	var byKey, byOffset Summary
	var rows, want [256]uint64 // by kind
	var copies uint64          // the digest of the values in k rows, minus that of their originals
	var r Record
	err := v.scan(nil, []byte{0xff}, func(key, value []byte) (bool, error) {
		if len(key) == 0 || key[0] == rowRecord && len(key) != 9 {
			return false, ErrDamaged
		}
		rows[key[0]]++
		switch key[0] {
		case rowKey:
			e, err := parseEntry(value)
			if err != nil {
				return false, err
			}
			byKey.count(&e, 1)
			copies += valueDigest(e.Offset, e.value)
			want[rowExpiry] += min(1, uint64(e.ExpiresAt))
			want[rowBinding] += min(1, uint64(e.Lease))
		case rowRecord:
			if err := r.parse(protocol.Offset(be.Uint64(key[1:])), value); err != nil {
				return false, err
			}
			if latest, err := v.IsLatest(&r); err != nil {
				return false, err
			} else if latest {
				copies -= valueDigest(r.Offset, inline(r.Value))
			}
			byOffset.count(&Entry{Offset: r.Offset, size: uint64(len(value)), crc: crc32.Checksum(value, castagnoli)}, 1)
		}
		return true, progress(len(key) + len(value))
	})
	want[rowKey], want[rowRecord], want[rowTombstone] = v.Keys+v.Tombstones, v.RecordCount(), v.Tombstones
	want[rowLease], want[rowPending], want[rowSummary] = v.Leases, v.pendingEnd-v.pendingFirst, rows[rowSummary]
	want[rowPin] = v.pins
	for _, uncounted := range []byte{rowIntent, rowQueued, rowSegment, rowSuperseded, rowPass, rowRevoked, HistoryRow} {
		want[uncounted] = rows[uncounted]
	}
	if err != nil {
		return err
	}
	rowsMatch := rows == want && copies == 0
	digestsMatch := byKey.Digest == v.Digest && byOffset.Digest == v.Digest+v.supersededDigest
	totalsMatch := byKey.Keys == v.Keys && byKey.Bytes == v.Bytes && byKey.TombstoneBytes == v.TombstoneBytes
	if !rowsMatch || !digestsMatch || !totalsMatch {
		return ErrDamaged
	}
	return nil
}

func valueDigest(offset protocol.Offset, value []byte) uint64 {
	return uint64(crc32.Update(uint32(offset), castagnoli, value))
}
