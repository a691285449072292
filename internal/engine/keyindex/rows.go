package keyindex

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// The first byte of each kind of row; see the package comment.
const (
	rowSummary   = 'm'
	rowKey       = 'k'
	rowRecord    = 'o'
	rowExpiry    = 'e'
	rowTombstone = 't'
	rowLease     = 'l'
	rowBinding   = 'b'
	rowPending   = 'p'
	rowIntent    = 'i'

	rowQueued     = 'q'
	rowSegment    = 'r'
	rowSuperseded = 's'
	rowPass       = 'c'

	rowPin     = 'h'
	rowRevoked = 'x'

	// HistoryRow begins the rows of package history, which share the store.
	HistoryRow = 'H'
)

var (
	be         = binary.BigEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// ErrDamaged says that the rows of an index are unreadable or contradict each other.
var ErrDamaged = errors.New("the key index is damaged")

// IsSummaryRow reports whether a row holds the Summary. An [Index] sets it in every operation, and never reads it.
func IsSummaryRow(key []byte) bool { return len(key) == 1 && key[0] == rowSummary }

// IsKeyRow reports whether a row holds the Entry of a key.
func IsKeyRow(key []byte) bool { return len(key) > 0 && key[0] == rowKey }

// row returns the key of a row that is identified by numbers.
func row(kind byte, numbers ...uint64) []byte {
	return appendNumbers(append(make([]byte, 0, 1+8*len(numbers)), kind), numbers...)
}

func keyRow(key []byte) []byte { return append(append(make([]byte, 0, 1+len(key)), rowKey), key...) }

// after returns the lowest row key above all that begin with prefix, which begins with a kind.
func after(prefix []byte) []byte {
	n := len(prefix)
	for prefix[n-1] == 0xff {
		n--
	}
	end := slices.Clone(prefix[:n])
	end[n-1]++
	return end
}

func appendNumbers(dst []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		dst = be.AppendUint64(dst, n)
	}
	return dst
}

// appendVarints appends numbers in the compact form that values use.
func appendVarints(dst []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		dst = binary.AppendUvarint(dst, n)
	}
	return dst
}

// appendBytes appends the length of b plus one, or zero for nil, and then b.
func appendBytes(dst, b []byte) []byte {
	if b == nil {
		return append(dst, 0)
	}
	return append(appendVarints(dst, uint64(len(b))+1), b...)
}

// decoder reads the fields of a value. After the first error all of them read as zero.
type decoder struct {
	b   []byte
	err error
}

func (d *decoder) varint() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 {
		d.b, d.err = nil, ErrDamaged
		return 0
	}
	d.b = d.b[n:]
	return v
}

// bytes returns a part of the input.
func (d *decoder) bytes() []byte {
	n := d.varint()
	if n == 0 {
		return nil
	}
	n--
	if n > uint64(len(d.b)) {
		d.b, d.err = nil, ErrDamaged
		return nil
	}
	b := d.b[:n:n]
	d.b = d.b[n:]
	return b
}

// Entry describes the latest record of a key.
type Entry struct {
	Offset     protocol.Offset
	AppendTime int64            // Unix milliseconds
	ExpiresAt  int64            // Unix milliseconds; 0 means never
	Lease      protocol.LeaseID // with which it was written; the lease may have been released since
	Deleted    bool             // the record is a tombstone

	size uint64 // of the o row
	crc  uint32 // of the o row
	owns []byte // the record's attr.OwnsPrefix
	// value is a copy of the record's value, or nil if that is longer than maxInlineBytes.
	value []byte
}

// maxInlineBytes is the longest value that its k row repeats. A get of such a value reads one row instead of two, and
// in a large index each row costs a read from a file.
const maxInlineBytes = 128

// inline returns the value that the k row of a record has.
func inline(value []byte) []byte {
	if len(value) > maxInlineBytes {
		return nil
	}
	return value
}

// Revision returns the key's revision, which is 0 if it has no value.
func (e *Entry) Revision() protocol.Revision {
	if e == nil || e.Deleted {
		return 0
	}
	return protocol.RevisionAt(e.Offset)
}

func (e *Entry) append(dst []byte) []byte {
	var deleted uint64
	if e.Deleted {
		deleted = 1
	}
	dst = appendVarints(dst, uint64(e.Offset), uint64(e.AppendTime), uint64(e.ExpiresAt), uint64(e.Lease), deleted, e.size, uint64(e.crc))
	return appendBytes(appendBytes(dst, e.owns), e.value)
}

func parseEntry(b []byte) (Entry, error) {
	d := decoder{b: b}
	e := Entry{
		Offset: protocol.Offset(d.varint()), AppendTime: int64(d.varint()), ExpiresAt: int64(d.varint()),
		Lease: protocol.LeaseID(d.varint()), Deleted: d.varint() != 0, size: d.varint(), crc: uint32(d.varint()),
		owns: d.bytes(), value: d.bytes(),
	}
	return e, d.err
}

// Record is the latest record of a key. It no longer has a producer or a sequence number.
type Record struct {
	batch.Record
	Offset     protocol.Offset
	Epoch      protocol.Epoch
	AppendTime int64 // Unix milliseconds
}

func (r *Record) append(dst []byte) []byte {
	dst = appendVarints(dst, uint64(r.Epoch), uint64(r.AppendTime), uint64(r.Timestamp), uint64(len(r.Headers)))
	dst = appendBytes(appendBytes(dst, r.Key), r.Value)
	for _, h := range r.Headers {
		dst = appendBytes(appendBytes(dst, []byte(h.Key)), h.Value)
	}
	return dst
}

// parse replaces r with the record of an o row. The keys and values alias b.
func (r *Record) parse(offset protocol.Offset, b []byte) error {
	d := decoder{b: b}
	r.Offset, r.Epoch, r.AppendTime, r.Timestamp = offset, protocol.Epoch(d.varint()), int64(d.varint()), int64(d.varint())
	headers := d.varint()
	r.Key, r.Value, r.Headers = d.bytes(), d.bytes(), r.Headers[:0]
	for range min(headers, protocol.MaxRecordHeaders) {
		r.Headers = append(r.Headers, batch.HeaderField{Key: string(d.bytes()), Value: d.bytes()})
	}
	return d.err
}

// Lease keeps keys alive for as long as a client renews it. Only the leader knows when that happened last.
type Lease struct {
	ID        protocol.LeaseID
	TTLMillis uint32
	Owner     string // the account that may renew and revoke it; "" means any
	// Orphaned says that the lease is from before a recovery, which may have lost some of its keys. It can only expire
	// or be revoked, so its client learns that it must write them again.
	Orphaned bool
}

// orphanedBit is stored with the time to live.
const orphanedBit = 1 << 32

func (l *Lease) append(dst []byte) []byte {
	ttl := uint64(l.TTLMillis)
	if l.Orphaned {
		ttl |= orphanedBit
	}
	return append(appendVarints(dst, ttl), l.Owner...)
}

func parseLease(id protocol.LeaseID, b []byte) (Lease, error) {
	d := decoder{b: b}
	ttl := d.varint()
	return Lease{ID: id, TTLMillis: uint32(ttl), Owner: string(d.b), Orphaned: ttl&orphanedBit != 0}, d.err
}
