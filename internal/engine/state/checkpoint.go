package state

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
)

// A checkpoint has the following layout, with big-endian integers. The head of a snapshot stream has the same layout,
// with another magic number and generation 0.
//
//	 0 u32 magic          4 u16 version         6 u16 flags        8 u32 length of all, CRC included
//	12 u64 topic         20 u32 partition      24 u64 generation
//	32 u64 applied       40 u64 epoch          48 u64 leader      56 u64 term       64 u64 attempt
//	72 u64 start         80 u64 next           88 i64 last append time
//	96 [32]byte hash    128 u64 retired activation
//	136 u32 producers, each: u64 id | u32 epoch | u64 next | u8 runs | runs * (u64 sequence | u64 offset | u64 count)
//	    | i64 last use, Unix ms; in the order of producerTable.ordered
//	 ... u32 cursors by name, each: u8 length | name | u64 offset | u64 activation | i64 last use, Unix ms
//	    | its queue (appendQueue) if it is shared, else u8 0
//	 ... the removed offsets (appendSet) | u8 1 if it has seen a transaction | u8 1 if it is compacted
//	 ... if it is compacted: the summary of the key index (keyindex.Summary.AppendCommon)
//	 ... if it has seen a transaction: appendTransactions
//	 ... appendSafeguards
//	 ... in version 9: appendCompaction
//	 ... with flagRecoveries: recoveries.append
//	 ... with flagImport: logImport.append
//	 ... with flagTombstones, which only commands of VersionRelease05 bring about: appendNeededTombstones
//	 ... with flagReplays, likewise: appendReplays
//	 ... with flagHistory, likewise: appendHistory
//	 ... with flagReservation, likewise: u64 limit | u64 usable
//	 ... u32 CRC32C over all before
//
// The layouts are frozen, so a change needs a new version. A partition writes the oldest version that can hold its
// state: 8, or 9 once it has had a marker or log compaction. Only a legacy state has an earlier one; see legacy.go.
const (
	CheckpointMagic      = 0x544c4350 // "TLCP"
	SnapshotMagic        = 0x544c5353 // "TLSS"
	checkpointSafeguards = 8
	checkpointMarkers    = 9

	flagRecoveries  = 0x8000
	flagImport      = 0x4000
	flagTombstones  = 0x0100
	flagReplays     = 0x0200
	flagHistory     = 0x0400
	flagReservation = 0x1000
	knownFlags      = flagRecoveries | flagImport | flagTombstones | flagReplays | flagHistory | flagReservation

	CheckpointPrefix = 12
	minCheckpoint    = 148 // no producers, no cursors

	producerFixed = 21
	runSize       = 24
	cursorFixed   = 17

	// MaxCheckpointBytes bounds what is read into memory. 10 000 producers with all their runs take 15 MB. A shared
	// subscription with MaxOpenJobs messages takes 4 MB, or up to 60 MB if all were rejected with long reasons and as
	// many keys are parked.
	MaxCheckpointBytes = 1 << 30
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checkpointVersion returns the oldest version that can hold s.
func (s *State) checkpointVersion() uint16 {
	switch {
	case s.markers.tracked:
		return checkpointMarkers
	case s.isLegacy():
		return s.legacyCheckpointVersion()
	}
	return checkpointSafeguards
}

// AppendCheckpoint encodes s. The result depends on nothing but its arguments.
func (s *State) AppendCheckpoint(dst []byte, magic uint32, tp protocol.TopicPartition, generation uint64) []byte {
	be, at := binary.BigEndian, len(dst)
	dst = be.AppendUint32(dst, magic)
	version := s.checkpointVersion()
	dst = be.AppendUint16(dst, version)
	dst = be.AppendUint16(dst, 0)
	dst = be.AppendUint32(dst, 0) // the length, below
	dst = be.AppendUint64(dst, uint64(tp.Topic))
	dst = be.AppendUint32(dst, uint32(tp.Partition))
	for _, v := range [...]uint64{
		generation, s.Applied, uint64(s.Epoch), uint64(s.Leader), s.term, s.attempt,
		uint64(s.Start), uint64(s.Next), uint64(s.LastAppend),
	} {
		dst = be.AppendUint64(dst, v)
	}
	dst = append(dst, s.Hash[:]...)
	dst = be.AppendUint64(dst, uint64(s.cursors.maxDeletedActivation))
	if version >= checkpointSafeguards {
		dst = s.appendTables(dst)
	} else {
		dst = s.appendLegacyTables(dst, version)
	}
	if s.recoveries.used() {
		be.PutUint16(dst[at+6:], flagRecoveries)
		dst = s.recoveries.append(dst)
	}
	if s.imported != (logImport{}) {
		be.PutUint16(dst[at+6:], be.Uint16(dst[at+6:])|flagImport)
		dst = s.imported.append(dst)
	}
	if s.cursors.knowsNeededTombstones() {
		be.PutUint16(dst[at+6:], be.Uint16(dst[at+6:])|flagTombstones)
		dst = s.cursors.appendNeededTombstones(dst)
	}
	if s.cursors.tracksReplays() {
		be.PutUint16(dst[at+6:], be.Uint16(dst[at+6:])|flagReplays)
		dst = s.cursors.appendReplays(dst)
	}
	if s.History.Used() {
		be.PutUint16(dst[at+6:], be.Uint16(dst[at+6:])|flagHistory)
		dst = s.appendHistory(dst)
	}
	if s.reservation != (Reservation{}) {
		be.PutUint16(dst[at+6:], be.Uint16(dst[at+6:])|flagReservation)
		dst = s.reservation.append(dst)
	}
	be.PutUint32(dst[at+8:], uint32(len(dst)-at+4))
	return be.AppendUint32(dst, crc32.Checksum(dst[at:], castagnoli))
}

// appendTables appends what follows the fixed fields of a checkpoint.
func (s *State) appendTables(dst []byte) []byte {
	dst = appendProducers(dst, &s.producers)
	dst = appendCursors(dst, &s.cursors, true)
	dst = appendSet(dst, &s.removed)
	dst = appendBool(appendBool(dst, s.transactions.used), s.Keys.Compacted)
	if s.Keys.Compacted {
		dst = s.Keys.AppendCommon(dst)
	}
	if s.transactions.used {
		dst = s.appendTransactions(dst)
	}
	dst = s.appendSafeguards(dst)
	if s.markers.tracked {
		dst = s.appendCompaction(dst)
	}
	return dst
}

func appendProducers(dst []byte, t *producerTable) []byte {
	be := binary.BigEndian
	dst = be.AppendUint32(dst, uint32(len(t.byID)))
	for _, p := range t.ordered() {
		dst = be.AppendUint64(dst, uint64(p.id))
		dst = be.AppendUint32(dst, uint32(p.epoch))
		dst = be.AppendUint64(dst, uint64(p.next))
		dst = appendRuns(dst, p.runs)
		if t.tracksUse {
			dst = be.AppendUint64(dst, uint64(p.used))
		}
	}
	return dst
}

func appendRuns(dst []byte, runs []run) []byte {
	be := binary.BigEndian
	dst = append(dst, byte(len(runs)))
	for _, r := range runs {
		dst = be.AppendUint64(be.AppendUint64(be.AppendUint64(dst, uint64(r.seq)), uint64(r.offset)), r.count)
	}
	return dst
}

func appendCursors(dst []byte, t *cursorTable, queues bool) []byte {
	be := binary.BigEndian
	dst = be.AppendUint32(dst, uint32(len(t.byName)))
	for _, name := range t.names() {
		c := t.byName[name]
		dst = append(dst, byte(len(name)))
		dst = append(dst, name...)
		dst = be.AppendUint64(dst, uint64(c.Offset))
		dst = be.AppendUint64(dst, uint64(c.Activation))
		if t.tracksUse {
			dst = be.AppendUint64(dst, uint64(c.Used))
		}
		switch q := t.queues[name]; {
		case q != nil:
			dst = appendQueue(dst, q)
		case queues:
			dst = append(dst, 0)
		}
	}
	return dst
}

// Damage is what a decoder found wrong, and where in its input.
type Damage struct {
	Position int
	Reason   string
}

func (d *Damage) Error() string { return fmt.Sprintf("at byte %d: %s", d.Position, d.Reason) }

// CheckpointLength checks the first CheckpointPrefix bytes and returns the length of the whole.
func CheckpointLength(b []byte, magic uint32) (int, error) {
	be := binary.BigEndian
	known := func(version uint16) bool { return 0 < version && version <= checkpointMarkers }
	switch {
	case len(b) < CheckpointPrefix:
		return 0, &Damage{len(b), "shorter than its prefix"}
	case be.Uint32(b) != magic:
		return 0, &Damage{0, fmt.Sprintf("magic is %08x, not %08x", be.Uint32(b), magic)}
	case !known(be.Uint16(b[4:])) || be.Uint16(b[6:])&^knownFlags != 0:
		return 0, &Damage{4, fmt.Sprintf("version is %d, this broker reads up to %d", be.Uint16(b[4:]), checkpointMarkers)}
	}
	n := be.Uint32(b[8:])
	if n < minCheckpoint || n > MaxCheckpointBytes {
		return 0, &Damage{8, fmt.Sprintf("length is %d", n)}
	}
	return int(n), nil
}

// DecodeCheckpoint fills s, which must be new, from b. It refuses everything that AppendCheckpoint would not write for
// this partition.
func (s *State) DecodeCheckpoint(b []byte, magic uint32, tp protocol.TopicPartition) (generation uint64, err error) {
	n, err := CheckpointLength(b, magic)
	if err != nil {
		return 0, err
	}
	if n != len(b) {
		return 0, &Damage{8, fmt.Sprintf("length is %d, but %d bytes are there", n, len(b))}
	}
	want, got := binary.BigEndian.Uint32(b[n-4:]), crc32.Checksum(b[:n-4], castagnoli)
	if want != got {
		return 0, &Damage{n - 4, fmt.Sprintf("CRC is %08x, the file says %08x", got, want)}
	}
	d := decoder{b: b[:n-4], at: CheckpointPrefix}
	found := protocol.TopicPartition{Topic: protocol.TopicID(d.u64()), Partition: protocol.Partition(d.u32())}
	if found != tp {
		return 0, &Damage{CheckpointPrefix, fmt.Sprintf("belongs to partition %s, not %s", found, tp)}
	}
	generation = d.u64()
	s.Applied, s.Epoch, s.Leader = d.u64(), protocol.Epoch(d.u64()), protocol.BrokerID(d.u64())
	s.term, s.attempt = d.u64(), d.u64()
	s.Start, s.Next, s.LastAppend = protocol.Offset(d.u64()), protocol.Offset(d.u64()), int64(d.u64())
	copy(s.Hash[:], d.bytes(len(s.Hash)))
	s.cursors.maxDeletedActivation = protocol.Activation(d.u64())
	if s.Start > s.Next {
		d.fail("start %d is above next %d", s.Start, s.Next)
	}
	if version := binary.BigEndian.Uint16(b[4:]); version >= checkpointSafeguards {
		d.tables(s, version)
	} else {
		d.legacyTables(s, version)
	}
	flags := binary.BigEndian.Uint16(b[6:])
	if flags&flagRecoveries != 0 {
		d.recoveries(s)
	}
	if flags&flagImport != 0 {
		d.logImport(s)
	}
	if flags&flagTombstones != 0 {
		d.neededTombstones(s)
	}
	if flags&flagReplays != 0 {
		d.replays(s)
	}
	if flags&flagHistory != 0 {
		d.history(s)
	}
	if flags&flagReservation != 0 {
		if s.reservation = d.reservation(); s.reservation == (Reservation{}) {
			d.fail("the reservation is empty")
		}
	}
	if d.err == nil && d.at != len(d.b) {
		d.fail("%d bytes too many", len(d.b)-d.at)
	}
	if d.err != nil {
		return 0, d.err
	}
	return generation, nil
}

// tables reads what follows the fixed fields of a checkpoint.
func (d *decoder) tables(s *State, version uint16) {
	s.adoptRulesOf(VersionSafeguards)
	d.producers(s)
	d.cursors(s, true)
	s.removed = d.setInLog(s)
	transactions, compacted := d.u8() != 0, d.u8() != 0
	if compacted {
		d.keySummary(s)
	}
	if transactions {
		d.transactions(s)
	}
	d.safeguards(s)
	if version >= checkpointMarkers {
		d.compaction(s)
	}
	d.checkKeySummary(s)
}

func (d *decoder) keySummary(s *State) {
	var err error
	if s.Keys, err = keyindex.ParseSummary(d.bytes(keyindex.SummarySize)); err != nil {
		d.fail("the summary of the key index is impossible")
	}
}

// checkKeySummary must follow all tables, because only the last one tells a bucket from a compacted log.
func (d *decoder) checkKeySummary(s *State) {
	bucketOutOfStep := s.Keys.IsBucket() && s.Keys.Next != s.Next
	if s.Keys.Next > s.Next || bucketOutOfStep {
		d.fail("the summary of the key index is impossible")
	}
}

// decoder reads fields one after the other. After the first error all of them read as zero.
type decoder struct {
	b   []byte
	at  int
	err *Damage
}

func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err = &Damage{d.at, fmt.Sprintf(format, args...)}
	}
}

// bytes returns the next n bytes, which alias the input.
func (d *decoder) bytes(n int) []byte {
	if d.err != nil || n > len(d.b)-d.at {
		d.fail("ends inside a field of %d bytes", n)
		return nil
	}
	d.at += n
	return d.b[d.at-n : d.at]
}

func (d *decoder) u8() byte {
	if b := d.bytes(1); b != nil {
		return b[0]
	}
	return 0
}

func (d *decoder) u32() uint32 {
	if b := d.bytes(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (d *decoder) u64() uint64 {
	if b := d.bytes(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// count reads the number of elements that take at least size bytes each.
func (d *decoder) count(size int) int {
	n := int64(d.u32())
	if n*int64(size) > int64(len(d.b)-d.at) {
		d.fail("%d elements do not fit into the rest", n)
		return 0
	}
	return int(n)
}

func (d *decoder) producers(s *State) {
	var last *producer
	for range d.count(producerFixed) {
		p := &producer{id: protocol.ProducerID(d.u64()), epoch: protocol.ProducerEpoch(d.u32())}
		p.next = protocol.Sequence(d.u64())
		p.runs = d.runs(p.next, s.Next)
		if s.producers.tracksUse {
			p.used = int64(d.u64())
		}
		_, twice := s.producers.byID[p.id]
		misplaced := false
		if last != nil && p.id.Named() {
			orderedByID := !s.producers.tracksUse
			misplaced = !last.id.Named() || orderedByID && last.id >= p.id
		}
		if twice || misplaced {
			d.fail("producer %s is out of order", p.id)
		}
		if d.err != nil {
			return
		}
		last = s.producers.insert(p)
	}
}

// runs reads the runs of a producer whose next sequence is next, on a log that ends at end.
func (d *decoder) runs(next protocol.Sequence, end protocol.Offset) []run {
	n := int(d.u8())
	if n > runsPerProducer {
		d.fail("%d runs, at most %d are kept", n, runsPerProducer)
		return nil
	}
	raw := d.bytes(n * runSize)
	if raw == nil {
		return nil
	}
	be, runs := binary.BigEndian, make([]run, n)
	var seq protocol.Sequence
	var offset protocol.Offset
	for i := range runs {
		b := raw[i*runSize:]
		r := run{seq: protocol.Sequence(be.Uint64(b)), offset: protocol.Offset(be.Uint64(b[8:])), count: be.Uint64(b[16:])}
		contiguous := i == 0 || r.seq == seq
		sequencesFit := r.count > 0 && r.count <= uint64(next) && uint64(r.seq) <= uint64(next)-r.count
		offsetsFit := r.offset >= rejectedBit || r.count <= uint64(end) && uint64(r.offset) <= uint64(end)-r.count
		fits := sequencesFit && offsetsFit
		if !contiguous || !fits || r.offset < offset {
			d.fail("run %d of a producer is impossible", i)
			return nil
		}
		runs[i] = r
		seq = r.seq + protocol.Sequence(r.count)
		if r.offset < rejectedBit {
			offset = r.offset + protocol.Offset(r.count)
		}
	}
	onlyClaimed := n == 0 && next == protocol.FirstIdempotentSequence(uint64(next))
	if seq != next && !onlyClaimed { // the newest run is always kept
		d.fail("runs end at sequence %d, not at %d", seq, next)
	}
	return runs
}

func (d *decoder) cursors(s *State, queues bool) {
	last := ""
	for range d.count(cursorFixed) {
		name := string(d.bytes(int(d.u8())))
		c := &Cursor{Offset: protocol.Offset(d.u64()), Activation: protocol.Activation(d.u64())}
		if s.cursors.tracksUse {
			c.Used = int64(d.u64())
		}
		switch {
		case !protocol.ValidName(name) || name <= last:
			d.fail("subscription %q is out of order", name)
		case c.Offset > s.Next:
			d.fail("cursor of %s is %d, above next %d", name, c.Offset, s.Next)
		}
		if d.err != nil {
			return
		}
		s.cursors.byName[name] = c
		if queues {
			if layout := d.u8(); layout != 0 {
				s.cursors.queues[name] = d.queue(layout, c.Offset)
			}
		}
		last = name
	}
}
