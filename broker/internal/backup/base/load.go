package base

import (
	"cmp"
	"context"
	"io"
	"slices"

	"github.com/trunkline/trunkline/internal/archive"
)

const (
	// ReadBytes is how much a caller of [Prefetcher.Read] should ask for at a time.
	ReadBytes = 2 << 20
	// ReadAheadBytes bounds what a Prefetcher holds, apart from one read. It allows 640 MiB/s from a store 50 ms away.
	ReadAheadBytes = maxReads * ReadBytes
	maxReads       = 16
	// LoadBytes is what [Load] reads ahead, unless the batches are larger than a block.
	LoadBytes = maxReads * blockBytes
)

// Machine is the state machine of a partition or of the metadata.
type Machine interface {
	Restore(r io.Reader, stop <-chan struct{}) error
}

// Load replaces the state of a machine with a base. It tells progress the size of each piece that it has passed on.
func Load(ctx context.Context, a *archive.Archive, b *archive.Base, m Machine, progress func(bytes int)) error {
	parts, err := a.Parts(ctx, b)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, w := io.Pipe()
	restored := make(chan error, 1)
	go func() {
		err := m.Restore(r, ctx.Done())
		r.CloseWithError(err)
		restored <- err
	}()
	err = writeParts(ctx, &Prefetcher{Archive: a}, parts, w, progress)
	w.CloseWithError(err)
	if err = cmp.Or(err, <-restored); err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	return nil
}

func writeParts(ctx context.Context, p *Prefetcher, parts []archive.Part, w io.Writer, progress func(int)) error {
	write := func(blocks [][]byte) error {
		for _, block := range blocks {
			if _, err := w.Write(block); err != nil {
				return err
			}
			progress(len(block))
		}
		return nil
	}
	for len(parts) > 0 {
		var refs []archive.Ref
		for size := int64(0); len(parts) > 0 && size < blockBytes/2; parts = parts[1:] {
			refs, size = append(refs, parts[0].Ref), size+parts[0].Length
		}
		if err := p.Read(ctx, refs, write); err != nil {
			return err
		}
	}
	return p.Flush()
}

// Prefetcher reads blocks in parallel, and passes them on in order in its caller's goroutine. After an error, the
// caller must cancel the context of the remaining reads.
type Prefetcher struct {
	Archive *archive.Archive

	reads []*read
	bytes int64
}

type read struct {
	use    func([][]byte) error
	bytes  int64
	blocks [][]byte
	done   chan error
}

// Read begins to read blocks. This call or a later one passes them to use, or else Flush does.
func (p *Prefetcher) Read(ctx context.Context, refs []archive.Ref, use func(blocks [][]byte) error) error {
	r := &read{use: use, done: make(chan error, 1)}
	for _, ref := range refs {
		r.bytes += ref.Length
	}
	go func() {
		var err error
		r.blocks, err = p.Archive.ReadBlocks(ctx, refs...)
		r.done <- err
	}()
	p.reads, p.bytes = append(p.reads, r), p.bytes+r.bytes
	return p.deliver(maxReads)
}

// Flush finishes all reads.
func (p *Prefetcher) Flush() error { return p.deliver(0) }

func (p *Prefetcher) deliver(keep int) error {
	for len(p.reads) > keep || p.bytes > ReadAheadBytes {
		r := p.reads[0]
		p.reads, p.bytes = slices.Delete(p.reads, 0, 1), p.bytes-r.bytes
		if err := <-r.done; err != nil {
			return err
		}
		if err := r.use(r.blocks); err != nil {
			return err
		}
	}
	return nil
}
