package seglog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math"
	"os"
	"sort"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol/batch"
)

// refSize and stampSize are part of the file format.
const (
	refSize = 64
	// stampSize is how much of a batch's beginning batch.Stamp changes.
	stampSize = 36
)

// allRefs is more than a segment can have.
const allRefs = maxFileBytes / batch.HeaderSize

// ref says that a batch of a segment lies in a linked file. See the package's byte box.
type ref struct {
	pos, length uint32 // in the segment
	link        uint32 // number of the linked file
	offset      int64  // in it
	stamp       [stampSize]byte
}

func (r *ref) end() int64 { return int64(r.pos) + int64(r.length) }

func (r *ref) append(dst []byte) []byte {
	be, at := binary.BigEndian, len(dst)
	dst = be.AppendUint32(dst, r.pos)
	dst = be.AppendUint32(dst, r.length)
	dst = be.AppendUint64(dst, uint64(r.offset))
	dst = be.AppendUint32(dst, r.link)
	dst = be.AppendUint32(dst, 0)
	dst = append(dst, r.stamp[:]...)
	return be.AppendUint32(dst, crc32.Checksum(dst[at:], castagnoli))
}

func parseRef(b []byte) (r ref, ok bool) {
	be := binary.BigEndian
	r = ref{pos: be.Uint32(b), length: be.Uint32(b[4:]), offset: int64(be.Uint64(b[8:])), link: be.Uint32(b[16:])}
	copy(r.stamp[:], b[24:])
	sane := r.length >= batch.HeaderSize && r.offset >= 0 && r.offset < math.MaxInt64/2
	return r, sane && crc32.Checksum(b[:refSize-4], castagnoli) == be.Uint32(b[refSize-4:])
}

// readRefs returns, of so many of the newest refs in a file, those of a segment's first size bytes, and where they end in the file. One that is
// damaged is left out: its batch then reads as the hole that it has in the .log file, which is damage that Repair puts right.
func readRefs(fsys storefs.FS, name string, newest, size int64) (refs []ref, end int64, err error) {
	b, begin, err := readEnd(fsys, name, newest)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, nil
	}
	if err != nil {
		return nil, 0, fmt.Errorf("seglog: read references: %w", err)
	}
	for at, pos := 0, int64(0); at < len(b); at += refSize {
		if r, ok := parseRef(b[at:]); ok && int64(r.pos) >= pos && r.end() <= size {
			refs, pos, end = append(refs, r), r.end(), begin+int64(at+refSize)
		}
	}
	return refs, end, nil
}

// readEnd returns the bytes of at most so many whole refs at the end of a file, and where they begin.
func readEnd(fsys storefs.FS, name string, refs int64) (b []byte, begin int64, err error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, 0, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, 0, err
	}
	refs = min(refs, size/refSize)
	b, begin = make([]byte, refs*refSize), (size/refSize-refs)*refSize
	return b, begin, readFull(f, b, begin)
}

// writeRefs makes refs durable behind the first at bytes of the file, which it creates when needed.
func writeRefs(fsys storefs.FS, name string, at int64, refs []ref) error {
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	b := make([]byte, 0, len(refs)*refSize)
	for i := range refs {
		b = refs[i].append(b)
	}
	if _, err = f.WriteAt(b, at); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// dropRefs asks that the next read of a file of refs comes from the disk. It promises nothing.
func dropRefs(fsys storefs.FS, name string) {
	if f, err := fsys.Open(name); err == nil {
		_ = f.DropCache(0, allRefs*refSize)
		_ = f.Close()
	}
}

// linksOf returns how many linked files the refs of a segment name, given its newest ones.
func linksOf(refs []ref) uint32 {
	if len(refs) == 0 {
		return 0
	}
	return refs[len(refs)-1].link + 1
}

// refsFrom returns those of the sorted refs that end above pos.
func refsFrom(refs []ref, pos int64) []ref {
	return refs[sort.Search(len(refs), func(i int) bool { return refs[i].end() > pos }):]
}
