package promotion

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/internal/archive"
)

// A verification has verifyReaders readers, each of which holds about verifyBytes.
const verifyReaders, verifyBytes = 8, 4 << 20

// verify reads every block that a broker needs to get from the cut after, or from nothing if that is 0, to a state.
// It returns the size of their contents.
func (p *promoter) verify(ctx context.Context, s *archive.State, after uint64) (int64, error) {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(verifyReaders)
	var batch []archive.Ref
	var total, flushed int64
	var contents atomic.Int64
	told := time.Now()
	flush := func() {
		refs := batch
		batch, flushed = nil, total
		group.Go(func() error {
			blocks, err := p.a.ReadBlocks(ctx, refs...)
			for _, block := range blocks {
				contents.Add(int64(len(block)))
			}
			return err
		})
		if time.Since(told) >= 5*time.Second {
			told = time.Now()
			p.progress("checked %d MiB", total>>20)
		}
	}
	err := p.neededBlocks(ctx, s, after, func(r archive.Ref) {
		if batch, total = append(batch, r), total+r.Length; total-flushed >= verifyBytes {
			flush()
		}
	})
	flush()
	err = cmp.Or(group.Wait(), err)
	return contents.Load(), err
}

// verifyAbandoned reads what the latest state needs beyond an earlier one, because brokers then delete their copies of it.
func (p *promoter) verifyAbandoned(ctx context.Context, parent *archive.State) error {
	latest, err := p.head.State(ctx)
	if err != nil {
		return err
	}
	changed := &archive.State{Cut: latest.Cut, Timeline: latest.Timeline, Groups: map[uint64]archive.Group{}}
	for shard, g := range latest.Groups {
		old := parent.Groups[shard]
		if g.Base != nil && old.Base != nil && g.Base.Manifest == old.Base.Manifest {
			g.Base = nil
		}
		if g.Position != old.Position {
			changed.Groups[shard] = g
		}
	}
	_, err = p.verify(ctx, changed, 0)
	return err
}

func (p *promoter) neededBlocks(ctx context.Context, s *archive.State, after uint64, visit func(archive.Ref)) error {
	visitBase := func(b *archive.Base) error {
		if b == nil {
			return nil
		}
		parts, err := p.a.Parts(ctx, b)
		for _, part := range parts {
			visit(part.Ref)
		}
		return err
	}
	from := after + 1
	if after == 0 {
		from = s.FirstNeeded()
		for _, g := range s.Groups {
			if err := visitBase(g.Base); err != nil {
				return err
			}
		}
	}
	for c, err := range p.a.Replay(ctx, from, s.Cut.Seq) {
		if err != nil {
			return err
		}
		for _, g := range c.Groups {
			final, exists := s.Groups[g.Shard]
			if after == 0 && (!exists || final.Since == 0 || c.Seq < final.Since) {
				continue
			}
			// A base may stand in for lost commands. A full cut also repeats old bases, which are not needed.
			if b := g.Base; after > 0 && b != nil && b.Index == g.After && (c.FullSeq != c.Seq || b.Begun+1 >= after) {
				if err := visitBase(b); err != nil {
					return err
				}
			}
			for _, r := range g.Commands {
				visit(r)
			}
		}
	}
	return nil
}
