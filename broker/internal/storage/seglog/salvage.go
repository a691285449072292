package seglog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io/fs"
	"iter"
	"math"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// sectorBytes is how much one unreadable sector costs a salvage.
const sectorBytes = 4096

// Salvage reads what is intact of a log, whatever state its files are in. It only reads, needs no index, and holds one segment and its
// linked files in memory.
type Salvage struct {
	fs    storefs.FS
	dir   string
	warn  func(error)
	bases []protocol.Offset          // of the segments of which any file is left
	links map[protocol.Offset]uint32 // how many linked files each has

	unplaced  []unplacedBatch // of the segment that was read last
	last      batch.Header    // the newest batch that was found
	next      protocol.Offset
	sequences map[protocol.ProducerID]nextSequence
}

// nextSequence is where a producer continues.
type nextSequence struct {
	epoch    protocol.ProducerEpoch
	sequence protocol.Sequence
}

func sequenceAfter(h *batch.Header) nextSequence {
	if h.HasKafkaSequence() {
		return nextSequence{h.ProducerEpoch, h.NextSequence() % batch.KafkaSequences}
	}
	return nextSequence{h.ProducerEpoch, h.NextSequence()}
}

// compare returns 0 if the batch is the producer's next one, -1 if it is an earlier one, and 1 if it follows a gap.
func (n nextSequence) compare(h *batch.Header) int {
	switch {
	case !h.HasKafkaSequence():
	case h.ProducerEpoch < n.epoch:
		return -1
	case h.ProducerEpoch > n.epoch:
		n.sequence = 0
	case n != nextSequence{}: // the sign of the distance decides, because the numbers wrap at 2^31
		return cmp.Compare(int32(h.BaseSequence-n.sequence)<<1, 0)
	}
	return cmp.Compare(h.BaseSequence, n.sequence)
}

// NewSalvage lists the log in dir. warn is told of each file that exists but cannot be read in full.
func NewSalvage(fsys storefs.FS, dir string, warn func(error)) *Salvage {
	fsys, _ = asSwapped(fsys, dir) // the listing below reports the same error
	s := &Salvage{fs: fsys, dir: dir, warn: warn, links: map[protocol.Offset]uint32{}, sequences: map[protocol.ProducerID]nextSequence{}}
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		warn(err)
	}
	for _, e := range entries { // sorted by name, so by offset
		if base, link, ok := parseLinkName(e.Name()); ok {
			s.links[base] = max(s.links[base], link+1)
		}
		if base, ok := parseFileName(e.Name()[:min(nameDigits, len(e.Name()))], ""); ok {
			s.bases = append(s.bases, base)
		}
	}
	s.bases = slices.Compact(s.bases)
	return s
}

// Bounds returns the first offsets of the oldest and the newest segment, and false if there is no segment.
func (s *Salvage) Bounds() (oldest, newest protocol.Offset, ok bool) {
	if len(s.bases) == 0 {
		return 0, 0, false
	}
	return s.bases[0], s.bases[len(s.bases)-1], true
}

// Batches yields every intact batch once, by rising offset. synced is where the owner's checkpoint says that the log ends, or 0.
func (s *Salvage) Batches(synced protocol.Offset) iter.Seq2[batch.Header, []byte] {
	return func(yield func(batch.Header, []byte) bool) {
		for i, base := range s.bases {
			end, limit := synced, protocol.Offset(math.MaxUint64)
			if i+1 < len(s.bases) {
				end, limit = s.bases[i+1], s.bases[i+1]
			}
			if !s.segment(base, end, limit, yield) {
				return
			}
		}
	}
}

// segment yields the batches of one segment, which is known to reach the offset end and not to pass limit. Batches without a ref go into a
// hole only if they fit it exactly.
func (s *Salvage) segment(base, end, limit protocol.Offset, yield func(batch.Header, []byte) bool) bool {
	var data []byte
	data, s.unplaced = s.assemble(base)
	s.next = max(s.next, base)
	// A record may itself hold a batch, which the search behind a damaged header meets first. That one was stamped elsewhere or earlier.
	follows := func(h *batch.Header) bool {
		if h.Empty() { // it stands for removed records, and has the epoch of a neighbour or none
			return h.BaseOffset == s.next && h.Next() <= limit
		}
		return h.BaseOffset >= s.next && h.BaseOffset < limit && h.Epoch >= s.last.Epoch && h.AppendTime >= s.last.AppendTime
	}
	for pos := 0; ; {
		at, h, found := findBatch(data, pos, follows)
		holeEnd := end
		if found {
			holeEnd = h.BaseOffset
		}
		// Only in front of a batch or a later segment is the size of the hole known: the last file may go on behind the checkpoint.
		run, next, bytes := s.continuation(holeEnd)
		if next == holeEnd && (bytes == at-pos || !found && end != limit) && !s.place(run, yield) {
			return false
		}
		if !found {
			return true
		}
		pos = at + int(h.Length)
		if s.note(&h); !yield(h, data[at:pos]) {
			return false
		}
	}
}

func (s *Salvage) note(h *batch.Header) {
	if s.next = h.Next(); !h.Empty() {
		s.last, s.sequences[h.Producer] = *h, sequenceAfter(h)
	}
}

// findBatch returns the first intact batch from pos on whose header is wanted, or len(data) and false.
func findBatch(data []byte, pos int, wanted func(*batch.Header) bool) (int, batch.Header, bool) {
	for ; pos+batch.HeaderSize <= len(data); pos++ {
		length := int64(binary.BigEndian.Uint32(data[pos:]))
		if length < batch.HeaderSize || length > min(protocol.MaxBatchBytesLimit, int64(len(data)-pos)) {
			continue
		}
		h, err := batch.ParseHeader(data[pos:])
		if err != nil || !wanted(&h) {
			continue
		}
		if _, err := batch.Check(data[pos:pos+int(length)], protocol.MaxBatchBytesLimit); err == nil {
			return pos, h, true
		}
		pos += int(length) - 1 // the header's checksum vouches for the length
	}
	return len(data), batch.Header{}, false
}

// unplacedBatch is an intact batch in a linked file that no ref names, so that its offset is not known.
type unplacedBatch struct {
	header batch.Header
	bytes  []byte
	// shared says that the file may begin with batches of a segment that retention has removed.
	shared bool
}

// assemble returns the bytes of a segment with its linked batches in their holes, and the linked batches that have no ref, in the order of
// the Raft log. What is lost reads as zeros.
func (s *Salvage) assemble(base protocol.Offset) (data []byte, unplaced []unplacedBatch) {
	data = s.read(fileName(s.dir, base, logSuffix))
	refs := map[uint32][]ref{}
	for b := range slices.Chunk(s.read(fileName(s.dir, base, refSuffix)), refSize) {
		if len(b) < refSize {
			break
		}
		if r, ok := parseRef(b); ok && r.end() <= maxFileBytes {
			refs[r.link] = append(refs[r.link], r)
			data = append(data, make([]byte, max(0, r.end()-int64(len(data))))...)
		}
	}
	for link := range s.links[base] {
		linked, named := s.read(linkName(s.dir, base, link)), map[int64]bool{}
		for _, r := range refs[link] {
			place := data[r.pos:r.end()]
			copy(place, linked[min(r.offset, int64(len(linked))):])
			copy(place, r.stamp[:])
			named[r.offset] = true
		}
		for pos := 0; ; {
			at, h, found := findBatch(linked, pos, func(*batch.Header) bool { return true })
			if !found {
				break
			}
			if pos = at + int(h.Length); !named[int64(at)] {
				unplaced = append(unplaced, unplacedBatch{h, linked[at:pos], link == 0 && base == s.bases[0] && base > 0})
			}
		}
	}
	return data, unplaced
}

// continuation returns the unplaced batches that continue the log until the offset end, where they end, and their size. Linked files also
// hold batches that were repeated or refused, so a batch counts only at its producer's next sequence, as in the state machine.
func (s *Salvage) continuation(end protocol.Offset) (run []unplacedBatch, next protocol.Offset, bytes int) {
	sequences := map[protocol.ProducerID]nextSequence{}
	next = s.next
	for i := 0; i < len(s.unplaced) && next < end; i++ {
		b := s.unplaced[i]
		want := cmp.Or(sequences[b.header.Producer], s.sequences[b.header.Producer])
		order := want.compare(&b.header)
		if order < 0 || b.shared && want == (nextSequence{}) {
			continue
		}
		if order > 0 {
			break
		}
		sequences[b.header.Producer] = sequenceAfter(&b.header)
		run, next, bytes = append(run, b), next+protocol.Offset(b.header.Count), bytes+len(b.bytes)
	}
	return run, next, bytes
}

// place stamps batches with the next offsets, and yields them.
func (s *Salvage) place(run []unplacedBatch, yield func(batch.Header, []byte) bool) bool {
	for _, b := range run {
		b.header.BaseOffset, b.header.Epoch, b.header.AppendTime = s.next, s.last.Epoch, s.last.AppendTime
		batch.Stamp(b.bytes, b.header.BaseOffset, b.header.Epoch, b.header.AppendTime)
		if s.note(&b.header); !yield(b.header, b.bytes) {
			return false
		}
	}
	return true
}

// Tail yields the linked batches behind the last one of Batches, if that ended at the offset end. A crash leaves such batches, because refs
// are written only by Sync. Nothing proves that they were committed, so the Raft log is the better source where it can be replayed.
func (s *Salvage) Tail(end protocol.Offset) iter.Seq2[batch.Header, []byte] {
	return func(yield func(batch.Header, []byte) bool) {
		if s.next == end {
			run, _, _ := s.continuation(math.MaxUint64)
			s.place(run, yield)
		}
	}
}

// read returns the bytes of a file, with zeros for the sectors that the disk cannot read, and nothing for a file that is missing.
func (s *Salvage) read(name string) []byte {
	f, err := s.fs.Open(name)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			s.warn(err)
		}
		return nil
	}
	defer f.Close()
	size, err := f.Size()
	b := make([]byte, min(size, maxFileBytes))
	if err == nil {
		err = readFull(f, b, 0)
	}
	if err != nil {
		s.warn(err)
		for pos := 0; pos < len(b); pos += sectorBytes {
			_, _ = f.ReadAt(b[pos:min(pos+sectorBytes, len(b))], int64(pos)) // the checksums decide what counts
		}
	}
	return b
}
