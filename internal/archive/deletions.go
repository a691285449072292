package archive

import (
	"context"
	"iter"
	"slices"
)

// Deletions yields the cuts that lead to head and have deleted topics, newest first, and reads no others. The cut before
// each of them can still be restored.
func (a *Archive) Deletions(ctx context.Context, head *Cut) iter.Seq2[*Cut, error] {
	return func(yield func(*Cut, error) bool) {
		for seq := head.latestDeletion(); seq > head.Oldest; {
			c, err := a.Cut(ctx, seq)
			if !yield(c, err) || err != nil {
				return
			}
			seq = min(c.LastDeletion, seq-1)
		}
	}
}

func (c *Cut) latestDeletion() uint64 {
	if len(c.Deleted) > 0 {
		return c.Seq
	}
	return c.LastDeletion
}

func (s *State) topicsOf(shards []uint64) (topics []string) {
	for _, shard := range shards {
		if g, known := s.Groups[shard]; known {
			topics = append(topics, g.Topic)
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}
