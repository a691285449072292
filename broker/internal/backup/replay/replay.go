package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
)

// parallelism bounds the groups that wait for the disk at the same time.
const parallelism = 16

// ErrDiverged says that the archived commands do not lead to the state that the source had.
var ErrDiverged = errors.New("the replayed state differs from that of the source")

// ErrTooLarge says that the broker's share of the partitions exceeds the limits of its Config.
var ErrTooLarge = errors.New("this broker cannot hold its share of the archived partitions")

var errNoCut = errors.New("replay: the replicas are not at a cut")

// Config configures a Replayer.
type Config struct {
	Archive *archive.Archive
	FS      storefs.FS
	Dir     string // partitions/ in the data directory
	Self    protocol.BrokerID
	// Select, if set, chooses whole topics instead of the share of Self.
	Select func(*meta.Topic) bool
	// Limit bounds the partitions that are open at a time, and Total the share. Below level 10 no partition sleeps, so
	// Limit bounds the share. Both are optional.
	Limit, Total meta.ReplicaLimit
	// Publish lets the Replayer store the revocations of a timeline in the archive. Otherwise it only reads.
	Publish bool
	// Machine has the settings that all partitions share.
	Machine fsm.Config
	// OnProgress is optional. It is called often, but never concurrently.
	OnProgress func(Progress)
	Log        *slog.Logger
}

// Progress describes a call of Advance. It loads bases and replays cuts, first for the metadata and then for the partitions.
type Progress struct {
	Cut, Target uint64 // the cut that is being replayed, and the one that was asked for
	Bytes       int64  // of the bases and commands that were applied
	BaseBytes   int64  // of all bases that must be loaded
}

// Result describes the replicas that a Replayer leaves.
type Result struct {
	Meta   *meta.Machine
	Groups map[uint64]Group // by shard, including the metadata
}

// Group says where a replica's Raft log must continue.
type Group struct {
	archive.Position
	Applied uint64 // the index of its last command
}

// Replayer owns a directory of partitions. One goroutine uses it at a time.
type Replayer struct {
	cfg      Config
	metadata *group
	groups   map[uint64]*group // the partitions
	turns    uint64            // calls of makeRoom
	demotion int               // the N of unreplicated/N while directories of a former primary remain, or 0

	reached *archive.State // by the last Advance that succeeded
	moment  moment         // of that state, which may be from before a restart
	exact   bool           // nothing was changed since then
	pending *history       // of the Advance that failed last, so that a repetition need not read it again

	rights *access.State // see Rights

	image   *meta.Image // from which the share was computed
	brokers []protocol.BrokerID
	saved   time.Time // when the checkpoint was written

	reporting sync.Mutex
	progress  Progress
}

// Open inspects the directory, which need not exist. It does not use the archive yet.
func Open(cfg Config) (*Replayer, error) {
	cfg.FS, cfg.Log = cmp.Or(cfg.FS, storefs.OS), cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	if cfg.Archive != nil {
		cfg.Archive = cfg.Archive.WithRetries()
	}
	cfg.Machine.FS, cfg.Machine.Room = cfg.FS, nil
	cfg.Machine.Seglog.TailCacheBytes = -1 // A replay has no readers.
	cfg.Machine.Metrics = cmp.Or(cfg.Machine.Metrics, fsm.NewMetrics(nil))
	r := &Replayer{cfg: cfg, groups: map[uint64]*group{}}
	r.metadata, r.rights = newMetadataGroup(), new(access.State)
	if err := r.scan(); err != nil {
		return nil, err
	}
	return r, nil
}

// Image returns the metadata as far as it has been replayed.
func (r *Replayer) Image() *meta.Image { return r.metadata.metadata.Image() }

// Rights returns the access rights of the last cut that the metadata was brought to. After an error, [Replayer.Image]
// may be much older, and have rights that were revoked since.
func (r *Replayer) Rights() *access.State { return r.rights }

// Passed reports whether the directory is known to hold a later moment of a timeline than a cut does.
func (r *Replayer) Passed(t *archive.Timeline, c *archive.Cut) bool {
	return r.moment.Timeline == t.ID && r.moment.ClockSteps >= c.ClockSteps && r.moment.TimeMs > c.TimeMs
}

// Unsealed reports whether a shard is restored here, and is not sealed.
func (r *Replayer) Unsealed(shard uint64) bool {
	g := r.groups[shard]
	if g != nil && g.parked != nil {
		return !g.parked.sealed
	}
	return g != nil && !g.partition.Sealed()
}

// Advance brings the directory to exactly the cut seq, with the replicas that this broker has among the given ones (see
// [meta.Reassign]). It may be called again after an error.
func (r *Replayer) Advance(ctx context.Context, seq uint64, brokers []protocol.BrokerID) error {
	h, err := r.historyOf(ctx, seq)
	if err != nil {
		return err
	}
	follows := r.exact && h.before != nil
	r.exact, r.pending, r.progress = false, h, Progress{Target: h.target.Cut.Seq}
	if !follows {
		r.image = nil
		if err := r.discardForked(ctx, h); err != nil {
			return err
		}
		if err := r.locateForks(ctx); err != nil {
			return err
		}
	}
	if err := r.restore(ctx, h, []*group{r.metadata}); err != nil {
		return err
	}
	r.rights = r.Image().Access
	if err := r.place(brokers); err != nil {
		return err
	}
	if time.Since(r.saved) >= checkpointEvery {
		if err := r.save(); err != nil {
			return err
		}
	}
	groups := slices.DeleteFunc(r.partitions(), func(g *group) bool { return g.isAt(h.target.Groups[g.shard]) })
	if err := r.inTurns(ctx, h.target.Cut.TimeMs, groups, func(some []*group) error { return r.restore(ctx, h, some) }); err != nil {
		return err
	}
	if err := r.settle(ctx, h.target.Cut); err != nil {
		return err
	}
	r.reached, r.exact, r.pending = h.target, true, nil
	r.moment = moment{h.target.Timeline.ID, h.target.Cut.TimeMs, h.target.Cut.ClockSteps}
	r.report(func(p *Progress) { p.Cut = p.Target })
	return nil
}

// settle does what remains once all groups have reached a cut.
func (r *Replayer) settle(ctx context.Context, c *archive.Cut) error {
	if t := c.Timeline; t != nil && t.Parent > 0 { // a partition that had no entry yet is not listed in the cut
		if err := r.beginPartitions(ctx, t); err != nil {
			return err
		}
	}
	if err := r.adopt(); err != nil {
		return err
	}
	now := time.Now()
	due := slices.DeleteFunc(r.partitions(), func(g *group) bool { return g.partition == nil || now.Before(g.due) })
	return each(due, func(g *group) error { return g.maintain(ctx, c.TimeMs) })
}

// place makes the groups those of the broker's share.
func (r *Replayer) place(brokers []protocol.BrokerID) error {
	im := r.Image()
	if im == r.image && slices.Equal(brokers, r.brokers) {
		return nil
	}
	if err := r.checkShare(im, brokers); err != nil {
		return err
	}
	unwanted := maps.Clone(r.groups)
	for _, t := range im.Topics() {
		for i, p := range t.Partitions {
			if r.holds(t, p, brokers) {
				delete(unwanted, r.groupOf(t, i).shard)
			}
		}
	}
	for shard, g := range unwanted {
		g.former = false // discardForked has found that the archive has all of it
		if err := r.discard(g, 0); err != nil {
			return err
		}
		delete(r.groups, shard)
	}
	r.image, r.brokers = im, slices.Clone(brokers)
	return nil
}

func (r *Replayer) checkShare(im *meta.Image, brokers []protocol.BrokerID) error {
	share, limit := 0, r.cfg.Limit
	if im.Level >= meta.LevelRelease05 {
		limit = r.cfg.Total
	}
	for _, t := range im.Topics() {
		for _, p := range t.Partitions {
			if r.holds(t, p, brokers) {
				share++
			}
		}
	}
	if limit.Replicas == 0 || share <= limit.Replicas {
		return nil
	}
	return fmt.Errorf("%w: it would have %d replicas, and %s allows %d: %s, or use more brokers",
		ErrTooLarge, share, limit.Cause, limit.Replicas, limit.Remedy)
}

func (r *Replayer) holds(t *meta.Topic, p meta.Partition, brokers []protocol.BrokerID) bool {
	if r.cfg.Select != nil {
		return r.cfg.Select(t)
	}
	return slices.ContainsFunc(meta.Reassign(p, brokers), func(c meta.Replica) bool { return c.Broker == r.cfg.Self })
}

// group returns the group of a partition, which it adds if necessary.
func (r *Replayer) group(shard uint64) *group {
	if r.groups[shard] == nil {
		r.groups[shard] = &group{shard: shard, name: fmt.Sprint("shard ", shard), dir: filepath.Join(r.cfg.Dir, fmt.Sprint(shard))}
	}
	return r.groups[shard]
}

// groupOf is group for a topic's partition, and gives the group the topic's current settings.
func (r *Replayer) groupOf(t *meta.Topic, partition int) *group {
	g := r.group(t.Partitions[partition].Shard)
	g.tp, g.config = protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(partition)}, t.Config
	g.name = fmt.Sprintf("%s/%d", t.Name, partition)
	return g
}

func (r *Replayer) partitions() []*group {
	return slices.SortedFunc(maps.Values(r.groups), func(a, b *group) int { return cmp.Compare(a.shard, b.shard) })
}

func (r *Replayer) all() []*group { return append(r.partitions(), r.metadata) }

func (r *Replayer) report(change func(*Progress)) {
	r.reporting.Lock()
	defer r.reporting.Unlock()
	if change(&r.progress); r.cfg.OnProgress != nil {
		r.cfg.OnProgress(r.progress)
	}
}

// Begin applies a timeline that is not in the archive. Only Finish or Close may follow.
func (r *Replayer) Begin(ctx context.Context, t *archive.Timeline) error {
	if !r.exact {
		return errNoCut
	}
	err := r.begin(ctx, r.metadata, t)
	if err == nil {
		err = r.beginPartitions(ctx, t)
	}
	r.exact = err == nil
	return err
}

// Finish makes the replicas durable and closes them.
func (r *Replayer) Finish() (*Result, error) {
	if !r.exact {
		return nil, errors.Join(errNoCut, r.Close())
	}
	res := &Result{Meta: r.metadata.metadata, Groups: map[uint64]Group{}}
	for _, g := range r.all() {
		at := r.reached.Groups[g.shard].Position
		if at.Index = max(at.Index, g.Applied); at.Index > 0 {
			at.Term = max(at.Term, 1)
		}
		res.Groups[g.shard] = Group{at, g.Applied}
	}
	open := slices.DeleteFunc(r.partitions(), func(g *group) bool { return g.parked != nil })
	err := each(open, func(g *group) error { return g.partition.Sync() }) // Close would only log its error
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, err
	}
	return res, nil
}

// Close saves the progress and closes the replicas. It may be called again, and after Finish.
func (r *Replayer) Close() error {
	if r.groups == nil {
		return nil
	}
	err := errors.Join(each(r.partitions(), (*group).close), r.save())
	r.groups, r.exact = nil, false
	return err
}

// each calls f for all groups in parallel, and returns the first error.
func each(groups []*group, f func(*group) error) error {
	var workers errgroup.Group
	workers.SetLimit(parallelism)
	for _, g := range groups {
		workers.Go(func() error {
			if err := f(g); err != nil {
				return fmt.Errorf("%s: %w", g.name, err)
			}
			return nil
		})
	}
	return workers.Wait()
}
