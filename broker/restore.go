package broker

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/broker/internal/backup/replay"
	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/cluster/membership"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/timetext"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const restoreLogEvery = 10 * time.Second

// time returns the time to restore, which is zero for the latest.
func (r RestoreConfig) time() (time.Time, error) {
	if r.At == "" {
		return time.Time{}, nil
	}
	return timetext.ParseTime(r.At, nil)
}

// source returns the configuration in a form that brokers can compare.
func (r RestoreConfig) source() datadir.Source {
	s := datadir.Source{URL: archiveLocation(r.URL)}
	if at, _ := r.time(); !at.IsZero() { // Validate reports the error.
		s.At = at.UTC().Format(time.RFC3339Nano)
	}
	return s
}

// archiveLocation omits the parameters of a URL, which an operator may have to correct during a restore.
func archiveLocation(url string) string {
	location, _, _ := strings.Cut(url, "?")
	return strings.TrimRight(location, "/")
}

const ownArchiveAdvice = "a copy needs an empty archive of its own. To continue the archived cluster instead, " +
	"start standbys and run `trunkline archive promote --force` (docs/disaster-recovery.md#a-standby-site)"

func (c Config) validateRestore() error {
	switch _, err := c.Restore.time(); {
	case c.Restore.URL == "":
	case err != nil:
		return keyErrorf("restore.at", "%q: %v", c.Restore.At, err)
	case c.Archive.Standby:
		return keyErrorf("restore.url", "conflicts with archive.standby: a standby restores archive.url by itself")
	case strings.TrimRight(c.Archive.URL, "/") == strings.TrimRight(c.Restore.URL, "/"):
		return keyErrorf("archive.url", "it is also restore.url, but %s", ownArchiveAdvice)
	}
	return nil
}

// restorer implements [membership.Restorer]. It never writes to the archive.
type restorer struct{ *Broker }

func (r restorer) open() (*archive.Archive, error) {
	return r.cfg.archiveAt("restore", r.cfg.Restore.URL, r.cfg.Restore.KeyFile)
}

func (r restorer) Plan(ctx context.Context, members []archive.Member) (*archive.Timeline, error) {
	at, _ := r.cfg.Restore.time() // Validate checked it.
	if at.After(time.Now()) {
		return nil, keyErrorf("restore.at", "%s is in the future: check its time zone, or omit it to restore the latest state", r.cfg.Restore.At)
	}
	head, parent, err := r.states(ctx, at)
	switch {
	case err != nil:
		return nil, restoreError(err)
	case head.Timeline.Cluster != r.cfg.Cluster:
		return nil, keyErrorf("cluster", "the archive holds the cluster %q, not %q: a copy keeps the name, by which clients recognise it",
			head.Timeline.Cluster, r.cfg.Cluster)
	case !r.cfg.levels.Has(parent.Cut.Level):
		return nil, keyErrorf("restore.url", "the archived cluster is at level %d, and this release understands %s", parent.Cut.Level, r.cfg.levels)
	case r.ownArchiveIsUsed(ctx):
		return nil, keyErrorf("archive.url", "it already holds a cluster, but %s", ownArchiveAdvice)
	}
	for _, g := range parent.Groups {
		if g.Excluded {
			r.log.Warn("a partition was unavailable, so it may lack its last changes", "partition", g.Name(), "as_of", time.UnixMilli(g.ExcludedMs))
		}
	}
	t := archive.Timeline{Site: r.cfg.Archive.Site, Members: members, TimeMs: time.Now().UnixMilli(), Forced: true, PausesRetention: true}
	if parent.Cut.Level >= meta.LevelRelease05 {
		t.OffsetBase = state.CopyBase(head.Cut.MaxOffset, head.Cut.Time(), time.UnixMilli(t.TimeMs))
	}
	if t.RevokedThrough, err = r.revokedThrough(ctx, head.Cut, parent.Cut); err != nil {
		return nil, restoreError(err)
	}
	first, err := archive.NewTimeline(head, parent, t)
	if err != nil {
		return nil, restoreError(err)
	}
	return first.Timeline, nil
}

// revokedThrough returns the cut whose revocations the copy keeps, or 0. A copy cannot publish them in the archive, so
// its seeds agree on a cut that they can all read.
func (r restorer) revokedThrough(ctx context.Context, head, parent *archive.Cut) (uint64, error) {
	switch {
	case r.cfg.Restore.ReviveRevokedRights || parent.Seq >= head.Seq:
		return 0, nil
	case !r.cfg.levels.Has(head.Level):
		return 0, keyErrorf("restore.url", "the archive's revocations are at level %d, and this release understands %s", head.Level, r.cfg.levels)
	}
	a, err := r.open()
	if err != nil {
		return 0, err
	}
	_, at, err := replay.LatestMetadata(ctx, a.WithRetries(), archive.Range{From: parent.Seq, To: head.Seq})
	if err != nil {
		return 0, err
	}
	if at.Seq < head.Seq {
		r.log.Warn("the end of the archive is damaged, so its last revocations are unknown: repeat them", "after", at.Time())
	}
	return at.Seq, nil
}

// states returns the latest state of the archive, and the one at a time.
func (r restorer) states(ctx context.Context, at time.Time) (head, parent *archive.State, err error) {
	a, err := r.open()
	if err != nil {
		return nil, nil, err
	}
	cut, err := a.At(ctx, at)
	if err != nil {
		return nil, nil, err
	}
	if parent, err = a.State(ctx, cut.Seq); err != nil {
		return nil, nil, err
	}
	head, err = a.Tip(ctx)
	return head, parent, err
}

// ownArchiveIsUsed also recognises the source under another URL. If the store does not answer, the archiver checks later.
func (r restorer) ownArchiveIsUsed(ctx context.Context) bool {
	own, err := r.cfg.openArchive()
	if err == nil {
		_, err = own.Head(ctx)
	}
	return err == nil
}

func (r restorer) Restore(ctx context.Context, t *archive.Timeline, progress func(string)) error {
	at := time.UnixMilli(t.ParentTimeMs).UTC().Format(time.RFC3339Nano)
	logged := rate.Sometimes{Interval: restoreLogEvery}
	replayed, err := r.loadReplayed()
	if errors.Is(err, fs.ErrNotExist) {
		replayed, err = r.replay(ctx, t, func(p replay.Progress) {
			progress(fmt.Sprintf("restoring the state of %s: %s", at, describeRestore(p)))
			logged.Do(func() { r.log.Info("restoring", "state_of", at, "progress", describeRestore(p)) })
		})
	}
	if err != nil {
		return restoreError(err)
	}
	if err := r.closeStorage(); err != nil {
		return err
	}
	if err := r.activateDir(t, replayed); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	r.log.Info("restored", "state_of", at, "from", r.cfg.Restore.source().URL)
	if r.cfg.Restore.ReviveRevokedRights && t.RevokedThrough == 0 {
		r.log.Warn("tokens, passwords and rights that were revoked after the restored time are valid again", "state_of", at)
	}
	if replayed.Meta.Image().Timeline.RetentionPaused {
		r.log.Info("retention is paused until `trunkline cluster resume-retention`")
	} else if !r.cfg.Topics.PauseRetention { // The archive is of release 0.4.
		r.log.Warn("retention will soon delete the records that have expired since the restored time: set topics.pause_retention to keep them")
	}
	_, err = r.loadJournal()
	return errors.Join(err, r.cfg.machine.FS.Remove(r.dir.File(replayedFile)))
}

// replay brings this broker's replicas to the beginning of a timeline.
func (r restorer) replay(ctx context.Context, t *archive.Timeline, onProgress func(replay.Progress)) (*replay.Result, error) {
	a, err := r.open()
	if err != nil {
		return nil, err
	}
	cfg := r.replayConfig(a)
	cfg.OnProgress = onProgress
	replayer, err := replay.Open(cfg)
	if err != nil {
		return nil, err
	}
	if err = replayer.Advance(ctx, t.Parent, xslices.Map(t.Members, func(m archive.Member) protocol.BrokerID { return m.Broker })); err == nil {
		err = replayer.Begin(ctx, t)
	}
	if err != nil {
		return nil, errors.Join(err, replayer.Close())
	}
	replayed, err := replayer.Finish()
	if err != nil {
		return nil, err
	}
	return replayed, r.saveReplayed(replayed)
}

func describeRestore(p replay.Progress) string {
	if p.Bytes < p.BaseBytes {
		return fmt.Sprintf("%d of %d MiB of bases loaded", p.Bytes>>20, p.BaseBytes>>20)
	}
	return fmt.Sprintf("at cut %d of %d, %d MiB loaded", p.Cut, p.Target, p.Bytes>>20)
}

// replayedFile holds a savedReplay until the directory is activated. The replicas are then beyond anything that the
// archive has, so a second replay would download them again.
const replayedFile = "restored.json"

type savedReplay struct {
	Groups   map[uint64]replay.Group `json:"groups"`
	Metadata []byte                  `json:"metadata"`
}

func (r restorer) saveReplayed(replayed *replay.Result) error {
	var snapshot bytes.Buffer
	if err := replayed.Meta.SaveSnapshot(&snapshot, nil, nil); err != nil {
		return err
	}
	text, _ := json.Marshal(savedReplay{replayed.Groups, snapshot.Bytes()}) // None of its types can fail.
	return r.dir.WriteFile(replayedFile, text)
}

func (r restorer) loadReplayed() (*replay.Result, error) {
	text, err := r.cfg.machine.FS.ReadAll(r.dir.File(replayedFile))
	if err != nil {
		return nil, err
	}
	var saved savedReplay
	if err := json.Unmarshal(text, &saved); err != nil {
		return nil, fmt.Errorf("%s: %w", r.dir.File(replayedFile), err)
	}
	replayed := &replay.Result{Meta: meta.NewMachine(), Groups: saved.Groups}
	return replayed, replayed.Meta.RecoverFromSnapshot(bytes.NewReader(saved.Metadata), nil, nil)
}

// restoreError tells what an operator must correct from what may pass.
func restoreError(err error) error {
	switch {
	case errors.Is(err, archive.ErrKey):
		return keyErrorf("restore.key_file", "%v", err)
	case errors.Is(err, archive.ErrEmpty):
		return keyErrorf("restore.url", "%v", err)
	case errors.Is(err, archive.ErrPruned), errors.As(err, new(*archive.MomentError)):
		return keyErrorf("restore.at", "%w", err)
	case errors.Is(err, replay.ErrTooLarge):
		return membership.Permanent(fmt.Errorf("restore: %w", err))
	case archive.IsDamage(err), errors.Is(err, replay.ErrDiverged):
		return membership.Permanent(fmt.Errorf("restore: %w. `trunkline archive verify` shows which times can be restored", err))
	case errors.As(err, new(*archive.ObjectError)):
		return fmt.Errorf("%w: %w", membership.ErrRetry, err)
	}
	return err
}

// archivedMetadata implements the field Archived of recovery.Parts.
//
//nolint:nilnil // The archive has nothing newer.
func (b *Broker) archivedMetadata(ctx context.Context, own archive.Position) (latest *meta.Machine, _ error) {
	if b.archive == nil {
		return nil, nil
	}
	tip, err := b.archive.Tip(ctx)
	switch empty := errors.Is(err, archive.ErrEmpty); {
	case empty && b.dir.Identity().Site.Location == b.cfg.Archive.location():
		return nil, b.archive.CheckRecreation(ctx) // The store may merely be unmounted.
	case empty:
		return nil, nil
	case err != nil:
		return nil, err
	}
	latest, at, err := replay.LatestMetadata(ctx, b.archive, archive.Range{From: tip.Cut.Oldest, To: tip.Cut.Seq})
	if err != nil {
		return nil, err
	}
	archived, err := b.archive.State(ctx, at.Seq)
	if err != nil {
		return nil, err
	}
	if g := archived.Groups[raftnode.MetaShard]; g.Term <= own.Term && g.Index <= own.Index {
		return nil, nil
	}
	return latest, nil
}

// retentionPaused reports whether nothing may be deleted for its age.
func (b *Broker) retentionPaused() bool {
	return b.cfg.Topics.PauseRetention || b.meta.Image().Timeline.RetentionPaused
}

func (b *Broker) replayConfig(a *archive.Archive) replay.Config {
	return replay.Config{
		Archive: a, FS: b.cfg.machine.FS, Dir: b.dir.File("partitions"), Self: b.cfg.Broker, Log: b.log,
		Limit: b.budgets.restoreLimit(), Total: b.budgets.capacity().Total,
		Machine: fsm.Config{
			Seglog: seglog.Options{SegmentBytes: int64(b.cfg.Topics.SegmentBytes), Files: &seglog.FileLimit{Max: b.budgets.files.sealedSegments}},
			Keys:   keystore.NewShared(keystore.Options{OpenFiles: b.budgets.files.keyFiles, CacheBytes: int64(b.budgets.keyCache)}),
			Log:    b.log,
		},
	}
}
