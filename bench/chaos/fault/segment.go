package fault

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
)

// refSize is that of an entry of a segment's .ref file. The format is read here as the broker's package seglog documents it, and not
// with its code: so the harness would notice if that read back what it never wrote.
const refSize = 64

// Linked is a batch of a segment that lies in another file than the segment's own.
type Linked struct {
	Pos, Length int64 // in the segment
	Path        string
	Offset      int64 // in Path
	stamp       []byte
}

// Links returns the linked batches of the segment whose .log file is at path, in their order.
func Links(path string) ([]Linked, error) {
	base := strings.TrimSuffix(path, ".log")
	refs, err := os.ReadFile(base + ".ref")
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var links []Linked
	for be := binary.BigEndian; len(refs) >= refSize; refs = refs[refSize:] {
		links = append(links, Linked{
			Pos: int64(be.Uint32(refs)), Length: int64(be.Uint32(refs[4:])), Offset: int64(be.Uint64(refs[8:])),
			Path: fmt.Sprintf("%s.%d.bulk", base, be.Uint32(refs[16:])), stamp: refs[24:60],
		})
	}
	return links, err
}

// ReadSegment returns the batches of the segment whose .log file is at path, the linked ones included.
func ReadSegment(path string) ([]byte, error) {
	segment, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	links, err := Links(path)
	for _, l := range links {
		if l.Pos+l.Length > int64(len(segment)) {
			return nil, fmt.Errorf("%s has %d bytes, a linked batch ends at %d", path, len(segment), l.Pos+l.Length)
		}
		if err := l.read(segment[l.Pos:][:l.Length]); err != nil {
			return nil, err
		}
	}
	return segment, err
}

func (l *Linked) read(b []byte) error {
	file, err := os.Open(l.Path)
	if err != nil {
		return err
	}
	_, err = file.ReadAt(b, l.Offset)
	copy(b, l.stamp)
	return errors.Join(err, file.Close())
}
