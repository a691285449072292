package archiver

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	roundEvery = time.Second
	// flushLimit is how long Flush waits for a cut.
	flushLimit = 5 * time.Second
)

// Config describes the archiver of one broker. Optional fields say so.
type Config struct {
	Self          protocol.BrokerID
	Cluster, Site string
	Archive       *archive.Archive
	// Location names the archive. Only brokers with the same one work together.
	Location  string
	Retention time.Duration
	// Interval is the pause between the cuts of a busy cluster, and at least roundEvery.
	Interval time.Duration
	// BufferBytes bounds the Raft log that is kept only because it has not been archived.
	BufferBytes uint64
	// Exclude lists the topics whose unavailable partitions do not block cuts, even if that tears transactions.
	Exclude []string

	Meta   *meta.Service
	Ledger *raftnode.Ledger
	// Machine returns the state machine of a local replica of a partition, or nil.
	Machine func(shard uint64) *fsm.Machine
	// End returns the next offset of a local replica of a partition, even if that sleeps.
	End func(shard uint64) protocol.Offset
	// Visit wakes the local replica of a shard, and keeps it awake until leave is called.
	Visit func(ctx context.Context, shard uint64) (leave func())
	// Diverged reports whether the replicas of a shard differ, so that none of them may be archived.
	Diverged func(shard uint64) bool
	// Call passes a request to another broker's [Archiver.Answer].
	Call  func(ctx context.Context, to protocol.BrokerID, request []byte) ([]byte, error)
	Alive func(protocol.BrokerID) bool // true for Self
	Now   func() time.Time             // the time that the brokers agree on
	// Steady follows no step of Now. Only what is old by both is pruned.
	Steady func() time.Time

	// Fences returns the Timeline.Fences that a new archive inherits from the previous one.
	Fences func() []string
	// Used reports whether this broker has ever known of a cut at Location, and SetUsed records that durably.
	Used    func() bool
	SetUsed func() error
	// Save stores a few bytes on the broker's disk, and Saved is what it last stored, or nil.
	Save  func([]byte) error
	Saved []byte
	// OnCopy stops this broker, because it is a copy of one that is running.
	OnCopy func(reason string)
	// OnFenced is called on the coordinator, perhaps repeatedly, when the cluster has been continued elsewhere. Optional.
	OnFenced func(*archive.Timeline)
	// With a Lease, cuts are published even if nothing changes, and OnLease is told how long this broker may serve. Optional.
	Lease   time.Duration
	OnLease func(until time.Time)
	// OnBound, if set, lets the broker take [StandbyLease]. It durably records whether the broker depends on that, and
	// Bound is what it last recorded.
	OnBound func(bool) error
	Bound   bool
	// SealedFor is asked on the coordinator before each round, and its answers are published in that round's cut. Optional.
	SealedFor func(context.Context) (site string, asleep []uint64)

	Log        *slog.Logger
	Registerer prometheus.Registerer // nil: no metrics
}

// Archiver is a broker's part in writing the archive. It is safe for concurrent use.
type Archiver struct {
	cfg     Config
	metrics *metrics
	uploads *uploader
	wake    chan struct{}
	created time.Time

	standbyLease standbyLease

	synced  atomic.Bool               // the metadata has been current, so an outdated data directory would have been fenced
	covered atomic.Pointer[time.Time] // see Covered
	writer  atomic.Bool               // this process is known to belong to the cluster that writes the archive; see claim.go
	keeps   atomic.Bool               // the log has said that the store refuses deletions
	urgent  atomic.Bool               // see Trigger
	board   atomic.Pointer[board]     // nil unless this broker is the coordinator
	owned   bool                      // the archive was this cluster's, and its store passed the probe; belongs to Run
	saved   outage                    // belongs to saveOutages

	mu       sync.Mutex
	status   wire.ArchiveStatus // without the durations
	behind   time.Time          // of the oldest local change that is not archived; zero if there is none
	failing  time.Time          // since when status.Error is set
	complete completion         // as the coordinator last told it
}

// New returns an archiver that does nothing until Run.
func New(cfg Config) *Archiver {
	a := &Archiver{cfg: cfg, wake: make(chan struct{}, 1)}
	a.created = time.Now()
	a.standbyLease.wanted.Store(cfg.Bound)
	a.standbyLease.bound.Store(cfg.Bound)
	a.metrics = newMetrics(cfg.Registerer, a)
	a.cfg.Archive = cfg.Archive.Metered(func(bytes int) { a.metrics.uploaded.Add(float64(bytes)) })
	a.uploads = newUploader(&a.cfg, a.metrics)
	a.loadOutage()
	return a
}

// Run does the broker's part until ctx ends.
func (a *Archiver) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { (&follower{Archiver: a}).run(ctx) })
	wg.Go(func() { a.saveOutages(ctx) })
	if a.cfg.Meta.Sync(ctx) != nil {
		return
	}
	a.synced.Store(true)
	for ctx.Err() == nil {
		if a.leads() {
			newCoordinator(a).run(ctx)
		}
		a.sleep(ctx, wait.Aligned(roundEvery))
	}
}

func (a *Archiver) leads() bool { return a.cfg.Meta.Leader() == a.cfg.Self }

func (a *Archiver) sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-a.wake:
	case <-time.After(d):
	}
}

// Trigger starts a round at once, whatever the interval is, if this broker is the coordinator.
func (a *Archiver) Trigger() {
	a.urgent.Store(true)
	wait.Signal(a.wake)
}

// Flush returns nil once everything that was committed before the call can be restored. It waits for at most flushLimit,
// and leaves the caller half of its time.
func (a *Archiver) Flush(ctx context.Context) error {
	_, err := a.FlushExcluding(ctx)
	return err
}

// FlushExcluding is Flush, and also returns the topics of which the archive leaves out a partition.
func (a *Archiver) FlushExcluding(ctx context.Context) (excluded []string, _ error) {
	limit := flushLimit
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		resp, err := a.askCoordinator(ctx, &request{Flush: true})
		if err == nil {
			return resp.Progress.Status.Excluded, nil
		}
		if !wait.For(ctx, retryPause) {
			return nil, errors.New(cmp.Or(a.Status().Error, "no cut has succeeded in time"))
		}
	}
}

// Status returns what this broker knows about the archive.
func (a *Archiver) Status() *wire.ArchiveStatus {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.status
	s.URL, s.Site = a.cfg.Location, a.cfg.Site
	s.LagMillis, s.ErrorMillis = millisSince(a.behind), millisSince(a.failing)
	return &s
}

func (a *Archiver) completion() completion {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.complete
}

func millisSince(t time.Time) uint64 {
	if t.IsZero() {
		return 0
	}
	return uint64(max(1, time.Since(t).Milliseconds()))
}
