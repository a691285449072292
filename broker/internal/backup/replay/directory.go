package replay

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"math"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

const (
	// These names are those of package controller.
	dataDir, identityFile, deletedSuffix = "data", "identity", ".deleted"

	checkpointFile = "replay.checkpoint"
	dirMode        = 0o750
)

// checkpoint is the content of checkpointFile, in JSON after a CRC-32. The file may be older or newer than the
// checkpoints of the partitions, so Through counts only if Applied matches.
type checkpoint struct {
	Demotion int               `json:"demotion,omitempty"`
	Groups   map[uint64]extent `json:"groups"`
	Metadata []byte            `json:"metadata"`
	Moment   moment            `json:"moment"`
}

// moment identifies a cut in any archive of the cluster, unlike its number.
type moment struct {
	Timeline   string `json:"timeline"`
	TimeMs     int64  `json:"time"`
	ClockSteps uint32 `json:"clock_steps,omitempty"`
}

// StoredImage returns the metadata in the partitions/ of a standby, or nil. It is older than the partitions after a crash.
func StoredImage(fsys storefs.FS, dir string) *meta.Image {
	r, m := Replayer{cfg: Config{FS: fsys, Dir: dir, Log: slog.New(slog.DiscardHandler)}}, meta.NewMachine()
	if c, err := r.load(); err != nil || len(c.Metadata) == 0 || m.Restore(bytes.NewReader(c.Metadata), nil) != nil {
		return nil
	}
	return m.Image()
}

func (r *Replayer) save() (err error) {
	c := checkpoint{Demotion: r.demotion, Moment: r.moment, Groups: map[uint64]extent{}}
	for _, g := range r.all() {
		c.Groups[g.shard] = g.extent
	}
	if c.Metadata, _, _, err = r.metadata.metadata.Freeze(); err != nil {
		return err
	}
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	r.saved = time.Now()
	data := append(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(text)), text...)
	return storefs.WriteFileAtomic(r.cfg.FS, filepath.Join(r.cfg.Dir, checkpointFile), data)
}

// load returns an empty checkpoint if the file is missing or damaged.
func (r *Replayer) load() (c checkpoint, _ error) {
	path := filepath.Join(r.cfg.Dir, checkpointFile)
	data, err := storefs.ReadFile(r.cfg.FS, path, math.MaxInt32)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil && !storefs.IsDamage(err):
		return c, err
	case len(data) < crc32.Size || binary.BigEndian.Uint32(data) != crc32.ChecksumIEEE(data[crc32.Size:]):
		r.cfg.Log.Warn("ignoring a damaged file", "file", path)
	default:
		err = json.Unmarshal(data[crc32.Size:], &c)
		return c, err
	}
	return c, nil
}

// scan finds out what the directory holds. It opens no machine, which would truncate its log (Inv3).
func (r *Replayer) scan() error {
	fsys := r.cfg.FS
	if err := storefs.CreateDir(fsys, r.cfg.Dir, dirMode); err != nil {
		return err
	}
	for _, mark := range storefs.Glob(fsys, r.cfg.Dir, "[0-9]*"+deletedSuffix) {
		if err := r.erase(strings.TrimSuffix(mark, deletedSuffix)); err != nil {
			return err
		}
	}
	c, err := r.load()
	if err != nil {
		return err
	}
	r.demotion, r.moment = c.Demotion, c.Moment
	if at := c.Groups[raftnode.MetaShard]; at.Applied > 0 && r.metadata.metadata.Restore(bytes.NewReader(c.Metadata), nil) == nil {
		r.metadata.extent = at
	}
	entries, err := fsys.ReadDir(r.cfg.Dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if shard, err := strconv.ParseUint(e.Name(), 10, 64); err == nil && shard >= raftnode.FirstPartitionShard {
			r.group(shard)
		}
	}
	return each(r.partitions(), func(g *group) error { return g.inspect(fsys, c.Groups[g.shard]) })
}

func (g *group) inspect(fsys storefs.FS, saved extent) error {
	_, err := fsys.Stat(filepath.Join(g.dir, identityFile))
	if g.former = !errors.Is(err, fs.ErrNotExist); g.former {
		g.Journal, g.Elections = saved.Journal, saved.Elections
	}
	switch st, tp, err := fsm.ReadCheckpoint(fsys, filepath.Join(g.dir, dataDir)); {
	case errors.Is(err, fs.ErrNotExist):
	case errors.As(err, new(*seglog.CorruptionError)) || storefs.IsDamage(err):
		g.Applied = math.MaxUint64 // which is on no history
	case err != nil:
		return err
	default:
		g.tp, g.sealed, g.Applied, g.Through = tp, st.Sealed(), st.Applied, st.Applied
		if g.recovered = st.Generation(); saved.Applied == st.Applied {
			g.Through = saved.Through
		}
	}
	return nil
}

// discard makes a group empty. fork is the last cut that the group has in common with the history, or 0.
func (r *Replayer) discard(g *group, fork uint64) (err error) {
	_ = g.close() // its state is not needed
	switch {
	case g.metadata != nil:
		g.metadata, g.extent = meta.NewMachine(), extent{}
		err = r.save()
	case g.former:
		err = r.setAside(g, fork)
	default:
		err = r.erase(g.dir)
	}
	if err == nil {
		g.extent, g.former, g.sealed, g.rejected = extent{}, false, false, nil
	}
	return err
}

// erase deletes a partition's directory under a mark, so that a crash leaves nothing that looks complete.
func (r *Replayer) erase(dir string) error {
	fsys, mark := r.cfg.FS, dir+deletedSuffix
	if err := storefs.WriteFileAtomic(fsys, mark, nil); err != nil {
		return err
	}
	for _, name := range []string{dir, mark} {
		if err := cmp.Or(fsys.RemoveAll(name), fsys.SyncDir(r.cfg.Dir)); err != nil {
			return err
		}
	}
	return nil
}
