package archive

import (
	"context"
	"hash/crc32"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
)

// Audit returns the groups of a state that cannot be restored, each with an error that names an object. Unlike
// [Archive.Verify], it reads only cuts and manifests, and looks the other objects up in listings. Of those, it reads
// only a share.
func (a *Archive) Audit(ctx context.Context, s *State, share Share) (map[uint64]error, error) {
	u := &audit{
		archive: a.WithRetries(), state: s, share: share,
		broken: map[uint64]error{}, users: map[string][]uint64{}, blocks: map[string]map[uint64][]Ref{},
	}
	if err := u.readManifests(ctx); err != nil {
		return nil, err
	}
	if err := u.lookUp(ctx, basesDir); err != nil {
		return nil, err
	}
	if err := u.readCuts(ctx); err != nil {
		return nil, err
	}
	if err := u.lookUp(ctx, commandsDir); err != nil {
		return nil, err
	}
	return u.broken, u.readBlocks(ctx)
}

// Share selects one of Of disjoint parts of all objects. The zero value selects none.
type Share struct{ Number, Of uint32 }

func (s Share) has(object string) bool {
	return s.Of > 0 && crc32.Checksum([]byte(object), castagnoli)%s.Of == s.Number%s.Of
}

type audit struct {
	archive *Archive
	state   *State
	broken  map[uint64]error    // by shard
	users   map[string][]uint64 // the shards that need each object that has not been looked up

	share  Share
	blocks map[string]map[uint64][]Ref // of the share, by object and shard
}

func (u *audit) need(shard uint64, r Ref) {
	if users := u.users[r.Object]; len(users) == 0 || users[len(users)-1] != shard {
		u.users[r.Object] = append(users, shard)
	}
	if u.share.has(r.Object) {
		if u.blocks[r.Object] == nil {
			u.blocks[r.Object] = map[uint64][]Ref{}
		}
		u.blocks[r.Object][shard] = append(u.blocks[r.Object][shard], r)
	}
}

// readBlocks reads one object at a time, which leaves the link to the uploads.
func (u *audit) readBlocks(ctx context.Context) error {
	for _, byShard := range u.blocks {
		_, err := u.archive.ReadBlocks(ctx, slices.Concat(slices.Collect(maps.Values(byShard))...)...)
		if err == nil {
			continue
		} else if !IsDamage(err) {
			return err
		}
		for shard := range byShard {
			u.broken[shard] = err
		}
	}
	return nil
}

func (u *audit) readManifests(ctx context.Context) error {
	var mu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelism)
	for _, g := range u.state.Groups {
		if g.Base == nil {
			continue
		}
		group.Go(func() error {
			parts, err := u.archive.Parts(ctx, g.Base)
			mu.Lock()
			defer mu.Unlock()
			for _, p := range parts {
				u.need(g.Shard, p.Ref)
			}
			if IsDamage(err) {
				u.broken[g.Shard], err = err, nil
			}
			return err
		})
	}
	return group.Wait()
}

func (u *audit) readCuts(ctx context.Context) error {
	s := u.state
	if _, err := u.archive.TimelineOf(ctx, s.Cut); err != nil {
		return u.loseCut(s.Cut.Seq, err)
	}
	ranges, err := u.archive.Ancestry(ctx, s.FirstNeeded(), s.Cut.Seq)
	if err != nil {
		return u.loseCut(s.Cut.Seq, err)
	}
	for _, r := range ranges {
		seq := r.From
		for c, err := range u.archive.cuts(ctx, r) {
			if err == nil {
				u.needCommands(c)
			} else if err := u.loseCut(seq, err); err != nil {
				return err
			}
			seq++
		}
	}
	return nil
}

func (u *audit) needCommands(c *Cut) {
	for _, g := range u.state.needs(c) {
		for _, r := range g.Commands {
			u.need(g.Shard, r)
		}
	}
}

// loseCut marks the groups that need a damaged cut, and returns any other error.
func (u *audit) loseCut(seq uint64, err error) error {
	if !IsDamage(err) {
		return err
	}
	for shard, g := range u.state.Groups {
		if g.Since != 0 && g.Since <= seq || g.Topic == "" && seq >= u.state.Cut.FullSeq {
			u.broken[shard] = err
		}
	}
	return nil
}

// lookUp lists dir from the first needed object to the last, and marks the users of those that it lacks.
func (u *audit) lookUp(ctx context.Context, dir string) error {
	if len(u.users) == 0 {
		return nil
	}
	names := slices.Sorted(maps.Keys(u.users))
	first, _ := numberOf(dir, names[0])
	for name, err := range u.archive.list(ctx, dir, numbered(dir, first), listPage) {
		if err != nil {
			return err
		}
		if delete(u.users, name); name >= names[len(names)-1] {
			break
		}
	}
	for name, shards := range u.users {
		for _, shard := range shards {
			u.broken[shard] = &ObjectError{name, ErrMissing}
		}
	}
	clear(u.users)
	return nil
}
