package replay

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

const unreplicatedDir, forkFile = "unreplicated", "fork.json"

// Fork says where a directory that was set aside leaves the history of the archive.
type Fork struct {
	// Cut is the last cut that both have in common, until the offsets are filled in.
	Cut uint64 `json:"cut,omitempty"`
	// Stable and Next are the last stable offset and the end of the log at that cut. They are 0 if they are not known.
	Stable protocol.Offset `json:"stable"`
	Next   protocol.Offset `json:"next"`
}

// ReadFork returns the fork of a partition's directory, which is zero if the directory does not tell.
func ReadFork(fsys storefs.FS, dir string) (f Fork) {
	if text, err := fsys.ReadAll(filepath.Join(dir, forkFile)); err != nil || json.Unmarshal(text, &f) != nil {
		return Fork{}
	}
	return f
}

func (f Fork) write(fsys storefs.FS, dir string) error {
	text, _ := json.Marshal(f) // it has only numbers
	return storefs.WriteFileAtomic(fsys, filepath.Join(dir, forkFile), text)
}

// Unreplicated returns the directories below partitions/ that hold what a former primary had and the archive has not.
func Unreplicated(fsys storefs.FS, partitions string) []string {
	return storefs.Glob(fsys, partitions, unreplicatedDir+"/*")
}

// JournalOf returns the Raft directory that belongs to one of the results of [Unreplicated], or "" for any other path.
func JournalOf(dir string) string {
	if filepath.Base(filepath.Dir(dir)) != unreplicatedDir {
		return ""
	}
	return filepath.Join(dir, "../../../raft", unreplicatedDir, filepath.Base(dir))
}

// Demote prepares the data directory of a stopped primary for a Replayer. It notes how far the journal reaches in each
// partition, and moves the journal away. It does nothing if there is no journal.
func Demote(fsys storefs.FS, dataDir string, clusterID uint64) error {
	raft := filepath.Join(dataDir, "raft")
	if _, err := fsys.Stat(filepath.Join(raft, "host")); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	r, err := Open(Config{FS: fsys, Dir: filepath.Join(dataDir, "partitions")})
	if err != nil {
		return err
	}
	r.metadata.metadata, r.metadata.extent = meta.NewMachine(), extent{} // it is from the broker's last time as a standby
	if err := r.readJournal(raftnode.Config{FS: fsys, Dir: raft, ClusterID: clusterID}); err != nil && !raftnode.IsDamage(err) {
		return err
	}
	journal := JournalOf(r.asideDir())
	if err := cmp.Or(r.Close(), storefs.CreateDir(fsys, journal, dirMode)); err != nil {
		return err
	}
	return raftnode.MoveAll(fsys, raft, journal)
}

func (r *Replayer) readJournal(cfg raftnode.Config) error {
	for _, g := range r.groups {
		g.Journal, g.Elections = math.MaxUint64, 0 // if the journal does not tell, the segments may hold anything
	}
	storage, err := raftnode.Load(cfg)
	if err != nil {
		return err
	}
	logs, err := storage.Logs()
	for shard, log := range logs {
		if g := r.groups[shard]; g != nil {
			if last, committed, err := log.LastCommand(g.Applied); err == nil {
				g.Elections = last - log.SkipBack(last, state.IsEpochBegin)
				if g.Journal = last; last == g.Applied && last > 0 {
					g.Through = committed
				}
			}
		}
	}
	return errors.Join(err, storage.Close())
}

// asideDir returns partitions/unreplicated/N for the current demotion, to which it gives a free number if it has none.
func (r *Replayer) asideDir() string {
	for n := max(r.demotion, 1); ; n++ {
		dir := filepath.Join(r.cfg.Dir, unreplicatedDir, strconv.Itoa(n))
		if n == r.demotion || len(storefs.Glob(r.cfg.FS, dir, "*"))+len(storefs.Glob(r.cfg.FS, JournalOf(dir), "*")) == 0 {
			r.demotion = n
			return dir
		}
	}
}

// abandoned returns the groups of the last cut before the target's timeline, or nil unless that is known to be intact.
func (h *history) abandoned(ctx context.Context) (groups map[uint64]archive.Group, _ error) {
	if !h.target.Timeline.AbandonedIntact {
		return groups, nil
	}
	s, err := h.archive.State(ctx, h.target.Cut.TimelineSeq-1)
	if err == nil {
		groups = s.Groups
	} else if !archive.IsDamage(err) {
		return nil, err
	}
	return groups, nil
}

// isWithin reports whether an archived state has every change of a former primary's directory.
func (g *group) isWithin(at archive.Group) bool {
	last := g.Journal - g.Elections
	if g.Applied > g.Journal {
		last = g.Applied
	}
	missedRecovery := at.Base != nil && at.Base.Generation > g.recovered
	return last <= at.Index && max(g.Applied, g.Journal)/timelineIndexes == at.Index/timelineIndexes && !missedRecovery
}

func (r *Replayer) setAside(g *group, fork uint64) error {
	fsys, dir := r.cfg.FS, r.asideDir()
	if err := cmp.Or(Fork{Cut: fork}.write(fsys, g.dir), storefs.CreateDir(fsys, dir, dirMode)); err != nil {
		return err
	}
	if err := fsys.Rename(g.dir, filepath.Join(dir, filepath.Base(g.dir))); err != nil {
		return err
	}
	g.former = false
	r.cfg.Log.Warn("a partition may have changes that the archive lacks: export them with `trunklined salvage`", "shard", g.shard, "dir", dir)
	return errors.Join(fsys.SyncDir(dir), fsys.SyncDir(r.cfg.Dir))
}

// locateForks restores the partitions that were set aside as they were at the fork, to learn where their unreplicated
// records begin. Those that the broker still holds continue from there.
func (r *Replayer) locateForks(ctx context.Context) error {
	if r.demotion == 0 {
		return nil
	}
	dirs := map[uint64][]string{}
	for _, dir := range storefs.Glob(r.cfg.FS, r.asideDir(), "*") {
		if cut := ReadFork(r.cfg.FS, dir).Cut; cut > 0 {
			dirs[cut] = append(dirs[cut], dir)
		}
	}
	for cut, dirs := range dirs {
		for some := range slices.Chunk(dirs, r.turnSize(len(dirs))) {
			if err := r.locateFork(ctx, cut, some); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *Replayer) locateFork(ctx context.Context, cut uint64, dirs []string) error {
	groups, err := r.restoreFork(ctx, cut, dirs)
	if archive.IsDamage(err) || errors.Is(err, ErrDiverged) {
		r.cfg.Log.Warn("the fork cannot be restored, so `trunklined salvage` will export whole partitions", "error", err)
	} else if err != nil {
		return err
	}
	for _, dir := range dirs {
		var f Fork
		if g := groups[dir]; g != nil && err == nil {
			_, f.Stable = g.partition.CommittedBounds()
			_, f.Next = g.partition.Bounds()
		}
		if err := f.write(r.cfg.FS, dir); err != nil {
			return err
		}
	}
	return nil
}

// restoreFork restores the shards of the given directories at a cut, and returns their groups by directory.
func (r *Replayer) restoreFork(ctx context.Context, cut uint64, dirs []string) (map[string]*group, error) {
	target, err := r.cfg.Archive.State(ctx, cut)
	if err != nil {
		return nil, err
	}
	h := &history{archive: r.cfg.Archive, target: target}
	if err := r.restore(ctx, h, []*group{r.metadata}); err != nil {
		return nil, err
	}
	groups := map[string]*group{}
	for _, t := range r.Image().Topics() {
		for i, p := range t.Partitions {
			if dir := filepath.Join(r.asideDir(), fmt.Sprint(p.Shard)); slices.Contains(dirs, dir) {
				groups[dir] = r.groupOf(t, i)
			}
		}
	}
	forked := slices.Collect(maps.Values(groups))
	if err := r.makeRoom(ctx, target.Cut.TimeMs, forked); err != nil {
		return nil, err
	}
	return groups, r.restore(ctx, h, forked)
}

// adopt ends a demotion once all groups have reached a cut. The old journal is kept only if a partition needs it.
func (r *Replayer) adopt() error {
	fsys := r.cfg.FS
	former := slices.DeleteFunc(slices.Collect(maps.Values(r.groups)), func(g *group) bool { return !g.former })
	err := each(former, func(g *group) error {
		g.former, g.Journal, g.Elections = false, 0, 0
		return cmp.Or(fsys.Remove(filepath.Join(g.dir, identityFile)), fsys.SyncDir(g.dir))
	})
	if err != nil || r.demotion == 0 {
		return err
	}
	if _, err := fsys.Stat(r.asideDir()); errors.Is(err, fs.ErrNotExist) {
		if err := fsys.RemoveAll(JournalOf(r.asideDir())); err != nil {
			return err
		}
	}
	r.demotion = 0
	return r.save()
}
