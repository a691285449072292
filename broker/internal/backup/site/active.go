package site

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	activePoll = time.Second
	// switchPoll replaces the other pauses while clients are waiting.
	switchPoll = 50 * time.Millisecond
	// stepTimeout bounds a step that is repeated if it fails.
	stepTimeout = 2 * time.Second
	// alarmLasts is for how long all brokers keep polling after the last reason to.
	alarmLasts = 15 * time.Second
	// noticeTimeout is how long a fenced broker tries to tell its peers.
	noticeTimeout = 500 * time.Millisecond
)

// Config is what both roles need.
type Config struct {
	Archive *archive.Archive
	Site    string
	// Self needs no DirID.
	Self   archive.Member
	Levels protocol.Levels
	Dir    *datadir.Dir
	Log    *slog.Logger
	// FS holds Dir, and DiskReserve is the space that must stay free there.
	FS          storefs.FS
	DiskReserve int64
	// Listeners describes the broker's listeners as they are now, or will be when it serves.
	Listeners func() []promotion.Listener
}

func (c Config) newReport() promotion.Report {
	r, origin := promotion.Report{Site: c.Site, Member: c.Self, Levels: c.Levels}, c.Dir.Identity().Origin()
	r.DirID = hex.EncodeToString(origin[:])
	return r
}

func (c Config) rememberTimeline(timeline string) error {
	return c.Dir.Update(func(id *datadir.Identity) bool {
		if timeline == "" || id.Site.Timeline == timeline {
			return false
		}
		id.Site.Timeline = timeline
		return true
	})
}

// rememberFences lets a new archive of the broker's timeline fence the same sites.
func (c Config) rememberFences(t *archive.Timeline) error {
	const maxFences = 256
	fences := t.Fences[max(0, len(t.Fences)-maxFences):]
	return c.Dir.Update(func(id *datadir.Identity) bool {
		if len(fences) == 0 || slices.Equal(id.Site.Fences, fences) {
			return false
		}
		id.Site.Fences = fences
		return true
	})
}

// Fences reports whether a timeline has replaced the one of a data directory.
func Fences(t *archive.Timeline, id datadir.Identity) bool {
	if id.Site.Timeline != "" {
		return slices.Contains(t.Fences, id.Site.Timeline)
	}
	// The broker has been down since before its timeline was named, or since it joined.
	for _, p := range id.Peers {
		if slices.Contains(t.Fences, hex.EncodeToString(p.Dir[:])) {
			return true
		}
	}
	return slices.Contains(t.Fences, hex.EncodeToString(id.DirID[:]))
}

// ActiveConfig connects an Active to its broker. All fields are required.
type ActiveConfig struct {
	Config
	Gate       *Gate
	Meta       *meta.Service
	Partitions func() []*partition.Partition
	// Asleep returns the shards whose replicas here sleep, and do not wake while the metadata is sealed.
	Asleep func() []uint64
	Alive  func(protocol.BrokerID) bool
	// SilentAfter is how long a broker that is cut off stays ready.
	SilentAfter time.Duration
	// Ask calls [Active.Answer] on another broker.
	Ask   func(ctx context.Context, to protocol.BrokerID, request []byte) ([]byte, error)
	Ready func() error
	// ArchiveLag is the age of the oldest change that is not archived, and Cut starts a round of the archiver.
	ArchiveLag func() time.Duration
	Cut        func()
	// Archives reports whether the cluster has got access to the archive, which a copy of a running cluster never does.
	Archives func() bool
	// Idle is the archiver's method. Failing reports whether the archive has an error.
	Idle, Failing, HasStandby func() bool
	// BeforeSeal returns when the cluster has written what it still must before its partitions are sealed.
	BeforeSeal func(context.Context)
	// MustFollow reports whether a timeline makes this broker a standby.
	MustFollow func(*archive.Timeline) bool
	// Stop stops the broker. The error wraps ErrFenced if it is to return as a standby.
	Stop func(error)
}

// ErrFenced says that a later timeline has replaced that of the broker.
var ErrFenced = errors.New("a promotion has ended this broker's timeline")

// Active watches for promotions on a broker that serves.
type Active struct {
	cfg ActiveConfig
	// sealing is held while this broker changes the seals of partitions, so that an unseal never overtakes a later seal.
	sealing chan struct{}
	// sealed is the last seal that this broker has completed as the coordinator.
	sealed     atomic.Pointer[completeSeal]
	yieldUntil atomic.Pointer[time.Time]
	// replaced is set when the store holds another archive than before.
	replaced atomic.Bool
}

// NewActive returns an Active, which does nothing before Run.
func NewActive(cfg ActiveConfig) *Active {
	return &Active{cfg: cfg, sealing: make(chan struct{}, 1)}
}

// Run works until ctx ends.
func (a *Active) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, task := range []func(context.Context){a.watch, a.keepReported, a.forgetRetired, a.followMetadata, (&coordinator{Active: a}).run} {
		wg.Go(func() { task(ctx) })
	}
	wg.Wait()
}

// pause waits for the next poll, which comes sooner while the metadata is sealed. It reports false if ctx has ended.
func (a *Active) pause(ctx context.Context) bool {
	due := time.After(wait.Aligned(activePoll))
	for changed := a.cfg.Meta.Changed(); a.cfg.Meta.Image().Timeline.SealedFor == ""; changed = a.cfg.Meta.Changed() {
		select {
		case <-changed:
		case <-due:
			return true
		case <-ctx.Done():
			return false
		}
	}
	return wait.For(ctx, switchPoll)
}

// watch looks for a later timeline. It ignores the store's errors, which the archiver reports. Without a standby, it
// leaves that to the leader of the metadata, unless anything suggests that the leader cannot do it.
func (a *Active) watch(ctx context.Context) {
	head, alarmed := promotion.Head{Archive: a.cfg.Archive}, time.Now()
	for polled := (time.Time{}); a.pause(ctx); {
		leader := a.cfg.Meta.Leader()
		if leader == 0 || !a.cfg.Alive(leader) || a.cfg.Failing() || a.cfg.Ready() != nil || a.cfg.HasStandby() {
			alarmed = time.Now()
		}
		switch {
		case time.Since(alarmed) < alarmLasts:
		case leader != a.cfg.Self.Broker:
			continue
		case !a.cfg.Idle():
		case time.Since(polled) < promotion.IdlePoll:
			continue
		case head.Unchanged(ctx):
			polled = time.Now()
			continue
		}
		polled = time.Now()
		before := head.Timeline
		if head.Refresh(ctx) == nil && a.Observe(ctx, head.Timeline) {
			return
		}
		if before != nil && before.TimeMs != head.Timeline.TimeMs {
			a.replaced.Store(true)
		}
	}
}

// Observe stops the site if a timeline replaces its own, and reports whether it does.
func (a *Active) Observe(ctx context.Context, t *archive.Timeline) bool {
	if !a.cfg.MustFollow(t) {
		return false
	}
	err := a.fence(t.Site)
	ctx, cancel := context.WithTimeout(ctx, noticeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, peer := range a.cfg.Dir.PeerIDs() {
		wg.Go(func() { _, _ = a.ask(ctx, peer, request{Fence: t}) }) // A peer that misses this reads it in the archive.
	}
	wg.Wait()
	a.cfg.Stop(err)
	return true
}

// fence durably ends serving, and returns the error with which the broker stops.
func (a *Active) fence(by string) error {
	a.cfg.Gate.fenced.Store(true)
	if err := a.cfg.Dir.Update(func(id *datadir.Identity) bool { id.Site.Standby = true; return true }); err != nil {
		return err
	}
	return fmt.Errorf("%w, and has made site %s active", ErrFenced, by)
}
