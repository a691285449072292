package seglog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
)

// segmentFile is the bytes of a segment as if all were in its .log file: ReadAt, WriteAt and DropCache go to the linked files where
// that has holes. So nothing that scans, searches or repairs a segment needs to know of links.
type segmentFile struct {
	storefs.File // the .log file
	fs           storefs.FS
	dir          string
	base         protocol.Offset

	// refs is sorted and never nil. The log's writer appends to it; what a reader has loaded never changes.
	refs atomic.Pointer[[]ref]

	repaired linkedFile // the one that was written to last; only Repair does that, in order and with a segmentFile of its own
}

// openSegment opens a segment's file with at most so many of the newest refs that are on the disk.
func openSegment(fsys storefs.FS, dir string, base protocol.Offset, flag int, newest int64) (*segmentFile, error) {
	raw, err := fsys.OpenFile(fileName(dir, base, logSuffix), flag)
	if err != nil {
		return nil, err
	}
	f := &segmentFile{File: raw, fs: fsys, dir: dir, base: base}
	if err := f.load(newest); err != nil {
		return nil, errorAfterClose(err, raw)
	}
	return f, nil
}

// load reads the refs. Those that the disk cannot read are lost like damaged ones: Inv10.
func (f *segmentFile) load(newest int64) error {
	refs, _, err := readRefs(f.fs, fileName(f.dir, f.base, refSuffix), newest, maxFileBytes)
	f.refs.Store(&refs)
	if storefs.IsDamage(err) {
		return nil
	}
	return err
}

// add takes the ref of a batch at the segment's end.
func (f *segmentFile) add(r ref) {
	refs := append(*f.refs.Load(), r)
	f.refs.Store(&refs)
}

// fileRange is a piece of a segment that lies in one place.
type fileRange struct {
	b   []byte
	pos int64 // in the segment
	ref *ref  // nil: in the .log file
}

// skip is how much of the ref's batch lies before the part.
func (p *fileRange) skip() int64 { return p.pos - int64(p.ref.pos) }

// firstPart returns the beginning of b, which is at pos, as far as it lies in one place. refs are those that end above pos.
func firstPart(b []byte, pos int64, refs []ref) fileRange {
	switch {
	case len(refs) == 0:
		return fileRange{b: b, pos: pos}
	case int64(refs[0].pos) > pos:
		return fileRange{b: b[:min(int64(len(b)), int64(refs[0].pos)-pos)], pos: pos}
	}
	return fileRange{b: b[:min(int64(len(b)), refs[0].end()-pos)], pos: pos, ref: &refs[0]}
}

// batchBoundary moves the end of a read from pos out of a linked batch: to its end if it is the first, and otherwise to its
// start. A part of a batch would be read in vain, and again by the next read.
func (f *segmentFile) batchBoundary(pos, end int64) int64 {
	switch refs := refsFrom(*f.refs.Load(), end); {
	case len(refs) == 0 || int64(refs[0].pos) >= end:
		return end
	case int64(refs[0].pos) <= pos:
		return refs[0].end()
	default:
		return int64(refs[0].pos)
	}
}

// ReadAt implements io.ReaderAt.
func (f *segmentFile) ReadAt(b []byte, pos int64) (n int, err error) {
	var linked linkedFile
	defer linked.close()
	for refs := refsFrom(*f.refs.Load(), pos); n < len(b); {
		p := firstPart(b[n:], pos+int64(n), refs)
		if p.ref == nil {
			if got, err := f.File.ReadAt(p.b, p.pos); got < len(p.b) {
				return n + got, err
			}
		} else {
			if err := linked.read(f, &p); err != nil {
				return n, err
			}
			refs = refs[1:]
		}
		n += len(p.b)
	}
	return n, nil
}

// locate ends a sentence on damage at pos with the file to look at, if that may be another than the .log file.
func (f *segmentFile) locate(pos int64) string {
	if refs := refsFrom(*f.refs.Load(), pos); len(refs) > 0 && int64(refs[0].pos) <= pos {
		name := linkName(f.dir, f.base, refs[0].link)
		if _, err := f.fs.Stat(name); errors.Is(err, fs.ErrNotExist) {
			return fmt.Sprintf("; the batch was in %s, which is missing", filepath.Base(name))
		}
		return fmt.Sprintf("; the batch is at byte %d of %s", refs[0].offset, filepath.Base(name))
	}
	var head [stampSize]byte
	if _, err := f.fs.Stat(linkName(f.dir, f.base, 0)); err == nil && readFull(f.File, head[:], pos) == nil && head == [stampSize]byte{} {
		return fmt.Sprintf("; the batch may be a linked one: is %s missing or damaged?", fileName("", f.base, refSuffix))
	}
	return ""
}

// linkedFile is the linked file that one read, or one Repair, has open. None stays open between reads: a segment may have hundreds.
type linkedFile struct {
	f    storefs.File
	link uint32
}

// read reads a part that has a ref. What is missing reads as zeros, like a hole: so exactly the batches that are lost are damaged.
func (l *linkedFile) read(of *segmentFile, p *fileRange) error {
	n, err := 0, error(nil)
	if l.f == nil || l.link != p.ref.link {
		l.close()
		l.link = p.ref.link
		l.f, err = of.fs.Open(linkName(of.dir, of.base, l.link))
	}
	if err == nil {
		n, err = l.f.ReadAt(p.b, p.ref.offset+p.skip())
	}
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	clear(p.b[n:])
	copy(p.b, p.ref.stamp[min(p.skip(), stampSize):])
	return nil
}

func (l *linkedFile) close() {
	if l.f != nil {
		_ = l.f.Close() // it was only read
		l.f = nil
	}
}

// WriteAt implements io.WriterAt.
func (f *segmentFile) WriteAt(b []byte, pos int64) (n int, err error) {
	for refs := refsFrom(*f.refs.Load(), pos); n < len(b); {
		p := firstPart(b[n:], pos+int64(n), refs)
		if p.ref == nil {
			_, err = f.File.WriteAt(p.b, p.pos)
		} else {
			err, refs = f.writeLinked(&p), refs[1:]
		}
		if err != nil {
			return n, err
		}
		n += len(p.b)
	}
	return n, nil
}

// writeLinked writes a part that has a ref, without the stamp: the file's other owner needs its bytes as they were.
func (f *segmentFile) writeLinked(p *fileRange) error {
	if f.repaired.f == nil || f.repaired.link != p.ref.link {
		if err := f.closeRepaired(); err != nil {
			return err
		}
		linked, err := f.fs.OpenFile(linkName(f.dir, f.base, p.ref.link), os.O_RDWR|os.O_CREATE)
		if err != nil {
			return err
		}
		f.repaired = linkedFile{linked, p.ref.link}
	}
	stamped := min(max(0, stampSize-p.skip()), int64(len(p.b)))
	_, err := f.repaired.f.WriteAt(p.b[stamped:], p.ref.offset+p.skip()+stamped)
	return err
}

// closeRepaired syncs and closes the linked file that was written to last, if there is one.
func (f *segmentFile) closeRepaired() error {
	linked := f.repaired.f
	if linked == nil {
		return nil
	}
	f.repaired.f = nil
	return errors.Join(linked.Sync(), linked.Close())
}

// Sync implements storefs.File.
func (f *segmentFile) Sync() error { return errors.Join(f.File.Sync(), f.closeRepaired()) }

// Close implements io.Closer.
func (f *segmentFile) Close() error { return errors.Join(f.closeRepaired(), f.File.Close()) }

// DropCache implements storefs.File. Of the linked files it drops all that the segment has.
func (f *segmentFile) DropCache(pos, n int64) error {
	errs := []error{f.File.DropCache(pos, n)}
	for refs := *f.refs.Load(); len(refs) > 0; {
		first, last := refs[0], refs[0]
		for ; len(refs) > 0 && refs[0].link == first.link; refs = refs[1:] {
			last = refs[0]
		}
		linked, err := f.fs.Open(linkName(f.dir, f.base, first.link))
		if err == nil {
			err = errors.Join(linked.DropCache(first.offset, last.offset+int64(last.length)-first.offset), linked.Close())
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
