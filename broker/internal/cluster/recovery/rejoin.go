package recovery

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// roundEvery is the pause between rounds while there is work, and the first pause of a replica whose attempt failed. That pause doubles up to
	// maxPause, plus pausePerReplica for each replica that waits, since every attempt takes connections.
	roundEvery      = 100 * time.Millisecond
	maxPause        = time.Second
	pausePerReplica = 10 * time.Millisecond
	// catchUpTimeout is how long one attempt waits for a replica to catch up before other replicas get their turn.
	catchUpTimeout = 3 * time.Second
	catchUpEvery   = 20 * time.Millisecond
	// recreateEvery keeps a disk that damages every new copy from having partitions copied without a pause.
	recreateEvery = time.Minute
)

// Reasons why a replica cannot rejoin.
var (
	errOnlyCopy   = errors.New("it is the only copy")
	errNoLeader   = errors.New("the other replicas have no healthy majority")
	errNotRunning = errors.New("it is stopped")
	errDiverged   = errors.New("the replicas differ, so an operator must choose the copy to keep")
	errRepeated   = errors.New("its new copy was damaged too")
)

// Run recovers replicas and cleans the quarantine until ctx ends.
func (m *Manager) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { m.coordinate(ctx) })
	clean := time.Tick(cleanEvery)
	for {
		var again <-chan time.Time
		if m.round(ctx) {
			again = time.After(roundEvery)
		}
		select {
		case <-ctx.Done():
			return
		case <-clean:
			m.cleanQuarantine(time.Now())
		case <-m.wake:
		case <-again:
		}
	}
}

// round makes one attempt for each replica that is due, and reports whether work is left.
func (m *Manager) round(ctx context.Context) bool {
	m.adoptFaults()
	m.mu.Lock()
	all := m.all
	m.mu.Unlock()
	if all != "" {
		m.listAll(ctx, all)
	}
	var g errgroup.Group
	g.SetLimit(raftnode.MaxStreams)
	for _, r := range m.due() {
		g.Go(func() error {
			m.schedule(r, m.attempt(ctx, r))
			return nil
		})
	}
	_ = g.Wait() // the functions return nil
	if err := m.flush(); err != nil {
		m.cfg.Log.Error("the list of fenced replicas was not saved", "error", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.all != "" || len(m.replicas) > 0
}

// adoptFaults takes over the replicas that the controller has stopped.
func (m *Manager) adoptFaults() {
	var proof error
	alone := len(m.cfg.Peers()) == 0 // then nothing could ever lift the fences
	m.mu.Lock()
	faults := map[uint64]error{}
	for _, f := range m.parts.Controller.Faults() {
		f.Err = m.explain(f)
		faults[f.Shard] = f.Err
		if m.all == "" && m.replicas[f.Shard] == nil && errors.Is(f.Err, raftnode.ErrLogBehind) && !alone {
			proof = f.Err
		}
		if r := m.replica(f.Shard, f.TP, ""); r.fault == nil {
			r.Reason, r.due, r.stale = f.Err.Error(), time.Time{}, true
		}
	}
	for shard, r := range m.replicas {
		r.fault = faults[shard]
	}
	m.mu.Unlock()
	if proof != nil {
		if err := m.Outdated(proof.Error()); err != nil {
			m.cfg.Log.Error("the list of fenced replicas was not saved", "error", err)
		}
	}
}

// listAll replaces the isolation of all replicas with a fence for each. The list comes from the other brokers, because the local
// metadata may not know of replicas that this broker has had.
func (m *Manager) listAll(ctx context.Context, reason string) {
	for _, p := range placedOn(m.parts.Meta.Image(), m.cfg.Self) {
		if _, runs := m.parts.Controller.Get(p.TP); runs && p.only(m.cfg.Self) {
			m.parts.Controller.Suspend(p.Shard, controller.ErrOutdatedCopy)
		}
	}
	list, err := m.askPlaced(ctx)
	switch {
	case err != nil:
	case list.Paired: // the other voter needs this one before it can tell
		m.mu.Lock()
		m.replica(raftnode.MetaShard, meta.Metadata, reason).fenced = true
		m.mu.Unlock()
	default:
		err = m.fenceListed(list.Placed, reason, 0)
	}
	if err != nil {
		m.cfg.Log.Debug("the replicas of this broker stay isolated", "error", err)
		wait.For(ctx, maxPause)
	}
}

// fenceListed durably isolates the metadata and the listed replicas, and lets all others run freely. If source is not 0, that broker
// becomes the source of the replicas of which it has a voter.
func (m *Manager) fenceListed(list []placed, reason string, source protocol.BrokerID) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	empty := reason == reasonEmpty && m.all == reasonEmpty // Nothing else has happened to the directory.
	for _, p := range append(list, placed{Shard: raftnode.MetaShard}) {
		if p.New && empty { // It has forgotten nothing, and the first election may need its vote.
			continue
		}
		r := m.replica(p.Shard, p.TP, "")
		r.Reason, r.fenced, r.stale = cmp.Or(r.Reason, reason), true, true
		if slices.Contains(p.Voters, source) {
			r.Source = source
		}
		m.fences.Set(p.Shard, raftnode.Fence{})
	}
	m.all = ""
	m.fences.SetAll(false)
	return m.save()
}

// due returns the replicas whose next attempt is due, the metadata first.
func (m *Manager) due() []*replica {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	due := slices.DeleteFunc(slices.Collect(maps.Values(m.replicas)), func(r *replica) bool {
		return now.Before(r.due) || m.all != "" && r.Shard != raftnode.MetaShard
	})
	slices.SortFunc(due, func(a, b *replica) int { return cmp.Compare(a.Shard, b.Shard) })
	return due
}

// schedule records how an attempt ended.
func (m *Manager) schedule(r *replica, problem error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r.problem == nil {
		r.since = time.Now()
	}
	r.problem = problem
	r.pause = min(max(2*r.pause, roundEvery), maxPause+time.Duration(len(m.replicas))*pausePerReplica)
	r.due = time.Now().Add(r.pause)
}

// attempt takes a replica through as many of the steps in the package documentation as it can. It returns why the replica has
// no leader to follow, and nil if it has one or only waits for this broker.
func (m *Manager) attempt(ctx context.Context, r *replica) error {
	r.work <- struct{}{}
	defer func() { <-r.work }()
	m.mu.Lock()
	k, fenced, fault, current := r.fenceRecord, r.fenced, r.fault, m.replicas[r.Shard] == r
	if r.stale {
		r.terms, r.stale = nil, false
	}
	m.mu.Unlock()
	if !current || k.Reset {
		return nil
	}
	if !fenced && fault == nil {
		m.forget(r)
		return nil
	}
	g, err := m.group(ctx, r, k)
	if err != nil || len(g.others) == 0 {
		return err
	}
	if m.parts.Controller.Remind(k.TP) {
		m.mu.Lock()
		defer m.mu.Unlock()
		r.pause = maxPause / 2 // Once it has woken, it takes the room of another until it has recovered.
		return nil
	}
	if _, runs := m.parts.Node.Term(k.Shard); !runs && fault == nil {
		return nil // it is starting
	}
	fence, err := m.survey(ctx, r, g)
	if fence.Leader == 0 && fence.Candidate == 0 {
		return err
	}
	m.mu.Lock()
	r.expendable = fence.Candidate == 0
	m.mu.Unlock()
	if fault != nil {
		if err := m.replace(ctx, r, k.Source != 0); err != nil {
			return err
		}
	}
	m.fences.Set(k.Shard, fence)
	if fence.Leader != 0 && m.catchUp(ctx, k.Shard) && m.forget(r) {
		m.cfg.Log.Info("replica has recovered and votes again", "shard", k.Shard)
	}
	return err
}

// group is the brokers that are asked about a replica.
type group struct {
	others []protocol.BrokerID
	source protocol.BrokerID // 0: none
	pair   bool              // the source is the other one of two voters
	// unsure says that the voters are not known for certain. A broker that answers Paired is then the source.
	unsure  bool
	learner raftnode.LearnerLog // see request.Learner
}

// group returns no brokers while the replica has to wait for the metadata, and forgets a replica that is no longer placed here.
func (m *Manager) group(ctx context.Context, r *replica, k fenceRecord) (group, error) {
	if k.Shard == raftnode.MetaShard {
		return group{others: m.cfg.Peers(), source: k.Source, unsure: k.Source == 0}, nil
	}
	p, ok := m.placement(k)
	if !ok || len(p.Replicas) <= 2 && k.Source == 0 { // these decisions must not rest on old metadata
		ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
		defer cancel()
		if m.parts.Node.Fenced(raftnode.MetaShard) {
			return group{}, nil
		}
		if err := m.parts.Meta.Sync(ctx); err != nil {
			return group{}, errNoLeader
		}
		p, ok = m.placement(k)
	}
	if !ok {
		m.forget(r)
		return group{}, nil
	}
	g := group{others: slices.DeleteFunc(p.Brokers(), func(b protocol.BrokerID) bool { return b == m.cfg.Self }), source: k.Source}
	if k.Source == 0 && len(p.Replicas) == 2 && len(g.others) == 1 {
		if g.unsure = p.Move != nil; !g.unsure {
			g.source, g.pair = g.others[0], true
		}
	}
	// Raft may already have made this replica one of two voters. The move can then finish only after it has recovered.
	if k.Source == 0 && p.Move != nil {
		shrinks := len(p.Replicas) == 3 && p.Move.Add.Broker == 0
		joins := len(p.Replicas) <= 2 && p.Move.Add.Broker == m.cfg.Self
		g.unsure = g.unsure || shrinks || joins
	}
	if p.Move != nil && p.Move.Add.Broker != 0 && p.Move.Add.Broker != m.cfg.Self {
		g.others = append(g.others, p.Move.Add.Broker)
		if g.unsure {
			g.learner = m.askLearner(ctx, r, p.Move.Add.Broker)
		}
	}
	if len(g.others) == 0 {
		return g, errOnlyCopy
	}
	return g, nil
}

// askLearner returns the log of the replica that a move adds, if that is intact and still a learner.
func (m *Manager) askLearner(ctx context.Context, r *replica, b protocol.BrokerID) raftnode.LearnerLog {
	if m.cfg.Alive(b) {
		if a, err := m.ask(ctx, b, request{Shard: r.Shard, TP: r.TP, Pair: true}); err == nil && !a.Fenced {
			return a.Learner
		}
	}
	return raftnode.LearnerLog{}
}

// placement returns the partition of a mark, if the local metadata places a replica of it here.
func (m *Manager) placement(k fenceRecord) (*meta.Partition, bool) {
	p, ok := m.parts.Meta.Image().Partition(k.TP)
	if !ok || p.Shard != k.Shard {
		return nil, false
	}
	_, _, ok = p.Placed(m.cfg.Self)
	return p, ok
}

// survey does steps 1 and 2, and returns the fence that the answers allow. The error says why it names no leader.
func (m *Manager) survey(ctx context.Context, r *replica, g group) (raftnode.Fence, error) {
	var fence raftnode.Fence
	if r.terms == nil {
		r.terms = map[protocol.BrokerID]uint64{}
	}
	for range 2 { // a leader that answers for the first time is asked again
		answers := m.askAll(ctx, r, g)
		highest, leads := uint64(1), false
		for _, a := range answers {
			if a.Diverged || m.cfg.Diverged(r.TP) {
				return raftnode.Fence{}, errDiverged
			}
			highest, leads = max(highest, a.Term), leads || a.Leads
		}
		for b, a := range answers {
			r.terms[b] = cmp.Or(r.terms[b], highest)
			if b == g.source || a.Paired {
				fence.After, fence.Candidate, fence.Complete = max(fence.After, r.terms[b]), b, g.pair || a.Paired
			}
			if a.Readmitted && a.Term >= highest && m.formerExcluded(a.Voters) {
				fence.After, fence.Leader = max(fence.After, a.Term-1), b
			}
		}
		if fence.Leader != 0 {
			return fence, nil
		}
		if !leads || fence.Candidate != 0 { // a source needs the vote of this replica before it is asked again
			break
		}
	}
	return fence, errNoLeader
}

// askAll returns the answers of those of the brokers whose replica runs and is not fenced.
func (m *Manager) askAll(ctx context.Context, r *replica, g group) map[protocol.BrokerID]answer {
	var mu sync.Mutex
	var wg sync.WaitGroup
	answers := map[protocol.BrokerID]answer{}
	for _, b := range g.others {
		if !m.cfg.Alive(b) {
			continue
		}
		wg.Go(func() {
			a, err := m.ask(ctx, b, request{
				Shard: r.Shard, TP: r.TP, After: r.terms[b], Pair: g.unsure, Learner: g.learner,
				Voters: g.source == 0 && m.cfg.Inherits(),
			})
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil || !a.Running || a.Fenced:
			case a.Diverged && g.source != 0 && b != g.source: // an operator has yet to discard that copy
			default:
				answers[b] = a
			}
		})
	}
	wg.Wait()
	return answers
}

// replace does step 3 for a damaged replica.
func (m *Manager) replace(ctx context.Context, r *replica, discarded bool) error {
	if time.Since(r.moved) < recreateEvery {
		return errRepeated
	}
	if err := m.fence(r, func(*fenceRecord) {}); err != nil {
		return err
	}
	return m.recreate(ctx, r, discarded)
}

// recreate moves the files of a fenced replica into quarantine and lets it start empty.
func (m *Manager) recreate(ctx context.Context, r *replica, discarded bool) error {
	to := m.quarantinePath(partitionsDir, r.Shard, discarded)
	if err := m.parts.Controller.Recreate(ctx, r.Shard, to); err != nil {
		return err
	}
	r.moved = time.Now()
	m.mu.Lock()
	r.fault = nil
	m.mu.Unlock()
	m.quarantined.Inc()
	m.cfg.Log.Warn("replica is re-created from the others; its files are in quarantine", "shard", r.Shard, "quarantine", to)
	return nil
}

// catchUp does step 4, and reports whether the replica has applied everything that its leader had committed.
// An empty replica cannot reach its leader before a snapshot has named the members, and Raft drops its request silently.
// The request is therefore repeated while earlier ones, which may merely be slow, still wait.
func (m *Manager) catchUp(ctx context.Context, shard uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	var caughtUp atomic.Bool
	var requests sync.WaitGroup
	for pause := catchUpEvery; ctx.Err() == nil; pause = min(2*pause, roundEvery) {
		m.parts.Node.DiscoverLeader(shard)
		requests.Go(func() {
			if m.parts.Node.Barrier(ctx, shard) == nil {
				caughtUp.Store(true)
				cancel()
			}
		})
		wait.For(ctx, pause)
	}
	requests.Wait()
	return caughtUp.Load()
}
