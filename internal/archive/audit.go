package archive

import (
	"context"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
)

// Audit returns the groups of a state that cannot be restored, each with an error that names an object. Unlike
// [Archive.Verify], it reads only cuts and manifests, and looks the other objects up in listings. It therefore finds
// objects that were deleted, but not blocks that were changed.
func (a *Archive) Audit(ctx context.Context, s *State) (map[uint64]error, error) {
	u := &audit{archive: a.WithRetries(), state: s, broken: map[uint64]error{}, users: map[string][]uint64{}}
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
	return u.broken, nil
}

type audit struct {
	archive *Archive
	state   *State
	broken  map[uint64]error    // by shard
	users   map[string][]uint64 // the shards that need each object that has not been looked up
}

func (u *audit) need(shard uint64, r Ref) {
	if users := u.users[r.Object]; len(users) == 0 || users[len(users)-1] != shard {
		u.users[r.Object] = append(users, shard)
	}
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
