package site

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backup/replay"
	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const standbyPoll = 500 * time.Millisecond

// StandbyConfig connects a Standby to its broker. All fields are required.
type StandbyConfig struct {
	Config
	Replay replay.Config
	// Size is the number of brokers that the configuration names.
	Size int
	// ForgetAfter is how long a further broker may be silent before the others take over its replicas.
	ForgetAfter time.Duration
	// Activate makes the data directory that of a member of a timeline.
	Activate func(*archive.Timeline, *replay.Result) error
}

// Status is a momentary view of a standby.
type Status struct {
	promotion.Report
	// Active is the active site, and Latest the archive's latest cut.
	Active string
	Latest uint64
	// Progress describes the replay that is running, or the last one.
	Progress replay.Progress
	// Rights are those of the last cut that the metadata has reached.
	Rights *access.State
	// Synced says that the broker has caught up once since it started.
	Synced bool
}

// Standby follows the archive.
type Standby struct {
	cfg      StandbyConfig
	replayer *replay.Replayer
	changed  chan struct{} // wakes the reporter
	// mayReport says that the archive has this broker's cluster and key, and that its report would not replace that of
	// a member of the active site.
	mayReport atomic.Bool

	// Only the goroutine of Run uses these.
	head      promotion.Head
	timeline  string // the ID of the latest timeline, and when it was first seen
	firstSeen time.Time

	mu      sync.Mutex // guards the following
	status  Status
	current time.Time           // when the archive last had nothing that this broker lacks
	brokers []protocol.BrokerID // of the site; nil until its reports have been read
	whole   bool                // no further broker is expected
	image   *meta.Image         // at status.Seq
	request promotion.Request   // zero unless it concerns this site
}

// NewStandby returns a Standby, which does nothing before Run.
func NewStandby(cfg StandbyConfig) *Standby {
	report := cfg.newReport()
	report.StartedNs = time.Now().UnixNano()
	return &Standby{
		cfg: cfg, changed: make(chan struct{}, 1), head: promotion.Head{Archive: cfg.Archive},
		status: Status{Report: report, Rights: new(access.State)}, current: time.Now(),
	}
}

// Status returns a momentary view.
func (s *Standby) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	status := s.status
	if lag := time.Since(s.current); status.Seq == 0 || status.Seq < status.Latest || lag > promotion.MaxLag {
		status.LagMs = lag.Milliseconds()
	}
	return status
}

func (s *Standby) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// Run follows the archive. It returns nil when the site is active, and the data directory is ready for an ordinary start.
func (s *Standby) Run(ctx context.Context) (err error) {
	cfg := s.cfg.Replay
	cfg.Publish = true
	cfg.OnProgress = func(p replay.Progress) { s.locked(func() { s.status.Progress = p }) }
	if s.replayer, err = replay.Open(cfg); err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wg.Go(func() { (&reporter{Standby: s, stop: cancel}).run(ctx) })
	wg.Go(func() { s.measureDisk(ctx) })
	for {
		promoted, err := s.step(ctx)
		if promoted {
			return s.finish()
		}
		if ctx.Err() == nil {
			s.setProblem(err)
		}
		if !wait.For(ctx, s.pollPause()) {
			return errors.Join(context.Cause(ctx), s.replayer.Close())
		}
	}
}

// measureDisk has its own goroutine, so that a large directory delays no answer to a promotion.
func (s *Standby) measureDisk(ctx context.Context) {
	for meter := (diskMeter{Config: s.cfg.Config}); wait.For(ctx, wait.Aligned(activePoll)); {
		var im *meta.Image
		if s.locked(func() { im = s.image }); im != nil {
			disk := meter.measure(im)
			s.locked(func() { s.status.Disk = disk })
		}
	}
}

func (s *Standby) pollPause() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.request.ID != "" && s.status.Problem == "" {
		return switchPoll
	}
	return standbyPoll
}

func (s *Standby) setProblem(err error) {
	problem := ""
	if err != nil {
		problem = err.Error()
	}
	switch problem {
	case s.Status().Problem:
		return
	case "":
		s.cfg.Log.Info("the standby follows the archive")
	default:
		s.cfg.Log.Warn("the standby cannot follow the archive, and keeps trying", "error", err)
	}
	s.locked(func() { s.status.Problem = problem })
}

// step catches up once, and reports whether the broker has all that it needs in order to serve.
func (s *Standby) step(ctx context.Context) (promoted bool, _ error) {
	began := time.Now()
	if err := s.refresh(ctx); err != nil {
		return false, err
	}
	if s.head.Timeline.Site == s.cfg.Site || s.isMember() { // A member may have been given another archive.site since.
		return s.prepare(ctx)
	}
	var brokers []protocol.BrokerID
	var whole bool
	var request promotion.Request
	s.locked(func() { brokers, whole, request = s.brokers, s.whole, s.request })
	if brokers == nil {
		return false, nil
	}
	if !whole { // It would restore more than its share.
		return false, fmt.Errorf("only %d of the %d seeds of site %s have started", len(brokers), s.cfg.Size, s.cfg.Site)
	}
	if err := s.advance(ctx, s.head.Cut.Seq, brokers); err != nil {
		return false, err
	}
	s.locked(func() { s.current, s.status.Synced = began, s.status.Synced || time.Since(began) <= promotion.MaxLag })
	if request.Ends(s.timeline) && !request.Force {
		return false, s.takeOver(ctx)
	}
	return false, nil
}

// refresh reads the latest cut. It refuses a foreign or outdated archive, because this broker may hold the last copy.
func (s *Standby) refresh(ctx context.Context) error {
	if err := s.head.Refresh(ctx); err != nil {
		if errors.Is(err, archive.ErrEmpty) || errors.Is(err, archive.ErrKey) {
			s.mayReport.Store(false)
		}
		return err
	}
	c, t, id := s.head.Cut, s.head.Timeline, s.cfg.Dir.Identity()
	continues := id.Site.Timeline == "" || id.Site.Timeline == t.ID || Fences(t, id)
	outsider := t.Site == s.cfg.Site && !s.isMember()
	s.mayReport.Store(continues && t.Cluster == id.Cluster && !outsider)
	switch {
	case t.Cluster != id.Cluster:
		return fmt.Errorf("the archive holds the cluster %q, but this broker belongs to %q", t.Cluster, id.Cluster)
	case !continues:
		return errors.New("the archive does not continue the history in data_dir: correct archive.url, or empty data_dir to follow it")
	case s.replayer.Passed(t, c):
		return fmt.Errorf("the archive ends at %s, before the copy in data_dir, so it is outdated or has lost cuts: check archive.url",
			c.Time().Format(time.RFC3339Nano))
	case !s.cfg.Levels.Has(c.Level):
		return fmt.Errorf("the cluster is at level %d, and this release understands %s: upgrade this broker", c.Level, s.cfg.Levels)
	case t.ID != s.timeline:
		s.timeline, s.firstSeen = t.ID, time.Now()
	}
	s.locked(func() { s.status.Active, s.status.Latest = t.Site, c.Seq })
	return s.cfg.rememberTimeline(t.ID)
}

func (s *Standby) advance(ctx context.Context, seq uint64, brokers []protocol.BrokerID) error {
	if at := s.Status(); at.Seq == seq && at.Problem == "" && slices.Equal(at.Brokers, brokers) {
		return nil
	}
	err := s.replayer.Advance(ctx, seq, brokers)
	im := s.replayer.Image()
	if s.locked(func() { s.status.Rights = s.replayer.Rights() }); err != nil {
		return err
	}
	fewest := min(len(brokers), len(im.Meta.Replicas))
	for _, t := range im.Topics() {
		for i, p := range t.Partitions {
			fewest = min(fewest, len(p.Replicas))
			_, asleep := slices.BinarySearch(s.head.Cut.Asleep, p.Shard)
			if s.head.Cut.SealedFor == s.cfg.Site && !asleep && s.replayer.Unsealed(p.Shard) {
				return fmt.Errorf("cut %d claims to be final, but partition %s/%d is not sealed", seq, t.Name, i)
			}
		}
	}
	s.locked(func() {
		s.status.Seq, s.status.Brokers, s.status.Spare, s.image = seq, brokers, (fewest-1)/2, im
	})
	wait.Signal(s.changed)
	return nil
}

// takeOver publishes the new timeline if the latest cut is final, and every broker of the site has reached it.
func (s *Standby) takeOver(ctx context.Context) error {
	state, err := s.head.State(ctx) // The first call is slow, so it is made before clients wait for it.
	if err != nil || state.Cut.SealedFor != s.cfg.Site {
		return err
	}
	if err := promotion.CheckComplete(state); err != nil {
		return err
	}
	request, err := promotion.ReadRequest(ctx, s.cfg.Archive) // The tool may have withdrawn it.
	if err != nil || !request.Ends(s.timeline) || request.Site != s.cfg.Site {
		return err
	}
	site, err := promotion.ReadSite(ctx, s.cfg.Archive, s.cfg.Site)
	brokers := site.Standbys()
	behind := func(id protocol.BrokerID) bool { return site.Report(id).Seq < state.Cut.Seq }
	if err != nil || site.CheckReady(request.ID, state.Cut.Level) != nil || slices.ContainsFunc(brokers, behind) {
		return err
	}
	if _, err = s.head.Begin(ctx, archive.Timeline{ID: request.ID}, state, site, brokers); errors.Is(err, archive.ErrConflict) {
		return nil
	}
	return err
}

// isMember reports whether the broker can begin the latest timeline. Otherwise it must join the cluster as a new one.
func (s *Standby) isMember() bool {
	return s.head.Cut.TimelineSeq >= s.head.Cut.Oldest && s.Status().Begins(s.head.Timeline)
}

// prepare brings a broker of the active site to the first cut of its timeline. If it is late, Raft supplies the rest.
func (s *Standby) prepare(ctx context.Context) (bool, error) {
	c, t := s.head.Cut, s.head.Timeline
	seq, brokers := c.TimelineSeq, xslices.Map(t.Members, func(m archive.Member) protocol.BrokerID { return m.Broker })
	if !s.isMember() { // With no share, the replayer removes the replicas, and keeps an unreplicated tail.
		if t.Parent > 0 && c.Seq == c.TimelineSeq {
			return false, fmt.Errorf("site %s continues without this broker, which keeps its replicas until the others serve", t.Site)
		}
		seq, brokers = c.Seq, []protocol.BrokerID{s.cfg.Self.Broker + 1}
	}
	if at := s.Status(); at.Seq != seq || at.Problem != "" {
		began := time.Now()
		if err := s.advance(ctx, seq, brokers); err != nil || s.isMember() && time.Since(began) > activePoll {
			return false, err // The next step checks that the timeline is still the latest.
		}
		if t.WaitMs > 0 {
			s.cfg.Log.Info("this site is promoted, and waits for the lease of the previous one to end", "lease", time.Duration(t.WaitMs)*time.Millisecond)
		}
	}
	// A later cut proves that the other members have waited. The margin is for clocks that run at different rates.
	return c.Seq > c.TimelineSeq || time.Since(s.firstSeen).Milliseconds() >= t.WaitMs+t.WaitMs/20, nil
}

func (s *Standby) finish() error {
	replayed, err := s.replayer.Finish()
	if err == nil && s.isMember() {
		err = s.cfg.Activate(s.head.Timeline, replayed)
	}
	if err != nil {
		return err
	}
	failpoint.Hit("midSiteActivation")
	return s.cfg.Dir.Update(func(id *datadir.Identity) bool {
		id.Site.Standby, id.Site.Brokers = false, nil
		id.Site.Leased = s.head.Cut.LeaseMs > 0 && s.head.Cut.Level >= meta.LevelRelease05 // The timeline has inherited that promise.
		return true
	})
}
