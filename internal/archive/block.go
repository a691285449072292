package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
)

const (
	// ObjectBytes is the size at which a [Writer] begins the next object. Blocks should be about 1 MiB at most.
	ObjectBytes = 8 << 20
	// maxUploads is how many objects a Writer uploads while it fills another.
	maxUploads = 2
	// maxSkip is how many unwanted bytes a read accepts in order to save a request.
	maxSkip = 256 << 10
	// maxBlockBytes is far above the largest command. It keeps a wrong Ref from exhausting the memory.
	maxBlockBytes = 1 << 30
)

var objectBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Writer packs blocks into objects and uploads them. One goroutine uses it at a time. After an error, none of the
// blocks since the last successful Flush may be used, and pruning removes those that were stored.
type Writer struct {
	archive *Archive
	prefix  string
	name    string
	buffer  *[]byte      // nil between objects
	uploads []chan error // oldest first
	err     error
}

// NewCommandWriter returns a writer for the commands of the cut seq. Later cuts may use them if Cut.Uploading protects them.
func (a *Archive) NewCommandWriter(seq uint64) *Writer {
	return &Writer{archive: a, prefix: numbered(commandsDir, seq)}
}

// NewBaseWriter returns a writer for bases with the given Base.Begun.
func (a *Archive) NewBaseWriter(begun uint64) *Writer {
	return &Writer{archive: a, prefix: numbered(basesDir, begun)}
}

// Add copies a block, which can be read once Flush has succeeded.
func (w *Writer) Add(ctx context.Context, block []byte) (Ref, error) {
	if w.buffer != nil && len(*w.buffer)+len(block) > ObjectBytes {
		w.upload(ctx)
	}
	if w.err != nil {
		return Ref{}, w.err
	}
	if w.buffer == nil {
		w.name, w.buffer = w.prefix+"-"+rand.Text(), objectBuffers.Get().(*[]byte)
	}
	data, at := *w.buffer, len(*w.buffer)
	if need := len(block) + 64; cap(data)-at < need { // sealing would grow it by only one block at a time
		data = slices.Grow(data, max(need, min(at, ObjectBytes-at)))
	}
	*w.buffer = w.archive.key.seal(data, w.name, block)
	stored := (*w.buffer)[at:]
	return Ref{Object: w.name, Offset: int64(at), Length: int64(len(stored)), CRC: crc32.Checksum(stored, castagnoli)}, nil
}

// AddParts adds the manifest of a base.
func (w *Writer) AddParts(ctx context.Context, parts []Part) (Ref, error) {
	block, err := marshal(parts)
	if err != nil {
		return Ref{}, err
	}
	return w.Add(ctx, block)
}

// Flush returns once all blocks are stored.
func (w *Writer) Flush(ctx context.Context) error {
	if w.buffer != nil {
		w.upload(ctx)
	}
	w.await(0)
	return w.err
}

func (w *Writer) upload(ctx context.Context) {
	if w.await(maxUploads - 1); w.err != nil {
		return
	}
	name, buffer, done := w.name, w.buffer, make(chan error, 1)
	w.buffer, w.uploads = nil, append(w.uploads, done)
	go func() {
		err := w.archive.put(ctx, name, *buffer)
		if err == nil {
			*buffer = (*buffer)[:0]
			objectBuffers.Put(buffer)
		}
		done <- err
	}()
}

// await waits until at most n uploads are in progress.
func (w *Writer) await(n int) {
	for ; len(w.uploads) > n; w.uploads = w.uploads[1:] {
		w.err = cmp.Or(w.err, <-w.uploads[0])
	}
}

// ReadBlocks returns the blocks in the order of refs. It reads neighbouring blocks with one request. The caller bounds
// the memory by the number of blocks that it asks for.
func (a *Archive) ReadBlocks(ctx context.Context, refs ...Ref) ([][]byte, error) {
	order := make([]int, len(refs))
	for i, r := range refs {
		if order[i] = i; r.Offset < 0 || r.Length < 0 || r.Length > maxBlockBytes {
			return nil, &ObjectError{r.Object, fmt.Errorf("%w: it has no block of %d bytes at byte %d", ErrDamaged, r.Length, r.Offset)}
		}
	}
	slices.SortFunc(order, func(i, j int) int {
		return cmp.Or(cmp.Compare(refs[i].Object, refs[j].Object), cmp.Compare(refs[i].Offset, refs[j].Offset))
	})
	blocks := make([][]byte, len(refs))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelism)
	for len(order) > 0 {
		first, n := refs[order[0]], 0
		end := first.Offset
		for ; n < len(order) && refs[order[n]].Object == first.Object && refs[order[n]].Offset <= end+maxSkip; n++ {
			end = max(end, refs[order[n]].Offset+refs[order[n]].Length)
		}
		run := order[:n]
		order = order[n:]
		group.Go(func() error {
			data, err := a.get(ctx, first.Object, first.Offset, max(end-first.Offset, 1))
			for _, i := range run {
				if err == nil {
					blocks[i], err = a.openBlock(refs[i], data, refs[i].Offset-first.Offset)
				}
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return blocks, nil
}

func (a *Archive) openBlock(r Ref, data []byte, at int64) (block []byte, err error) {
	switch end := at + r.Length; {
	case end > int64(len(data)):
		err = fmt.Errorf("%w: it ends before byte %d", ErrDamaged, r.Offset+r.Length)
	case crc32.Checksum(data[at:end], castagnoli) != r.CRC:
		err = fmt.Errorf("%w: the block at byte %d has a wrong checksum", ErrDamaged, r.Offset)
	default:
		block, err = a.key.open(r.Object, r.Offset, data[at:end:end])
	}
	if err != nil {
		return nil, &ObjectError{r.Object, err}
	}
	return block, nil
}

// Parts reads the manifest of a base.
func (a *Archive) Parts(ctx context.Context, b *Base) (parts []Part, _ error) {
	blocks, err := a.ReadBlocks(ctx, b.Manifest)
	if err != nil {
		return nil, err
	}
	if err := unmarshal(blocks[0], &parts); err != nil {
		return nil, &ObjectError{b.Manifest.Object, err}
	}
	return parts, nil
}

// Entry is a command of a state machine. Raft's own entries are not archived, so indexes may be missing.
type Entry struct {
	Index uint64
	Cmd   []byte
}

const entryHeader = 12

// AppendEntry appends "u64 index | u32 length | command" to a block of commands.
func AppendEntry(block []byte, index uint64, cmd []byte) []byte {
	return append(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(block, index), uint32(len(cmd))), cmd...)
}

// Entries returns the commands in a block. They share its memory.
func Entries(block []byte) (entries []Entry, _ error) {
	for len(block) > 0 {
		if len(block) < entryHeader || uint64(len(block)-entryHeader) < uint64(binary.BigEndian.Uint32(block[8:])) {
			return nil, fmt.Errorf("%w: a command is incomplete", ErrDamaged)
		}
		end := entryHeader + int(binary.BigEndian.Uint32(block[8:]))
		entries = append(entries, Entry{Index: binary.BigEndian.Uint64(block), Cmd: block[entryHeader:end:end]})
		block = block[end:]
	}
	return entries, nil
}
