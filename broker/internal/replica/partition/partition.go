package partition

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keyqueue"
	"github.com/trunkline/trunkline/protocol"
)

// Partition is one replica of one partition. On the leader it runs the append pipeline, and on every replica it serves
// reads and does maintenance. Its methods may be called from any goroutine, even after Close. The package comment lists
// its invariants.
//
// Everything that belongs to one leadership lives in a term, which is never reused. Losing the leadership therefore
// needs no cleanup of shared state: the term answers its own operations and ends.
type Partition struct {
	cfg         Config
	log         *slog.Logger
	fsm         *fsm.Machine
	metrics     *Metrics
	started     time.Time           // ages are counted from here
	space       *semaphore.Weighted // bytes of batches accepted and not yet answered
	maintenance maintenance
	keys        atomic.Pointer[keyindex.Config] // nil unless the topic is compacted
	keyQueue    keyqueue.Queue
	floor       clockFloor

	endedEpoch atomic.Uint64 // see EndEpoch

	queueRetention queueRetention
	diskLow        atomic.Bool // see SetDiskReserve

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // term and maintenance goroutines

	mu sync.Mutex // guards the following
	// lead is the latest report from Raft. leadership is cancelled and replaced at each report, and when the majority
	// is lost.
	lead          raftnode.Leadership
	leadership    context.Context
	endLeadership context.CancelFunc
	// term is the term in which this replica leads, or nil. Only it accepts operations. newest is the latest term that
	// was started here. The next one waits until it has finished.
	term, newest *term
	closed       bool

	noQuorum bool
	// quorumBack is closed when noQuorum ends.
	quorumBack chan struct{}
	// controls counts the operations other than appends accepted and not yet answered.
	controls int
	// transferring allows only one transfer at a time.
	transferring bool
	// nextRead is the read index request that has not begun yet, and reading reports whether a goroutine will run it.
	nextRead *readRound
	reading  bool
}

// New returns a follower. Wire its Leadership to the node before the shard starts.
func New(cfg Config) (*Partition, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	p := &Partition{
		cfg:     cfg,
		log:     cfg.Log,
		fsm:     cfg.FSM,
		metrics: cfg.Metrics,
		started: time.Now(),
		space:   semaphore.NewWeighted(int64(cfg.MaxPendingBytes)),
	}
	if c := cfg.Carryover; c != nil {
		p.started = c.started
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.leadership, p.endLeadership = context.WithCancel(p.ctx)
	p.mu.Lock()
	p.maintenance.start(p)
	p.mu.Unlock()
	return p, nil
}

// Close ends the leadership, answers everything pending, and waits until the callbacks have returned. It is idempotent.
func (p *Partition) Close() {
	p.mu.Lock()
	if !p.closed {
		p.closed = true
		p.endTerm()
		p.cancel()
		p.maintenance.stop()
	}
	p.mu.Unlock()
	p.wg.Wait()
}

// AfterClose calls f in its own goroutine once Close has begun, unless stop is called first.
func (p *Partition) AfterClose(f func()) (stop func() bool) { return context.AfterFunc(p.ctx, f) }

// Leadership receives the leadership changes from raftnode, in order. It does not block.
func (p *Partition) Leadership(l raftnode.Leadership) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || l.Term < p.lead.Term {
		return
	}
	p.lead = l
	p.renewLeadership()
	if p.term != nil && l.Self && p.term.number == l.Term {
		return
	}
	// Events are coalesced. A higher term, even one that this replica leads, means that the leadership was lost in
	// between and that another replica may have led. The old term's proposals are answered accordingly.
	p.endTerm()
	if l.Self {
		p.term = newTerm(l.Term, p.newest)
		p.newest = p.term
		p.wg.Add(1)
		go p.run(p.term)
	}
}

// renewLeadership wakes the callers that wait for a change of leadership. p.mu is held.
func (p *Partition) renewLeadership() {
	p.endLeadership()
	p.leadership, p.endLeadership = context.WithCancel(p.ctx)
}

// endTerm ends the current term, if there is one. p.mu is held.
func (p *Partition) endTerm() {
	if t := p.term; t != nil {
		p.term = nil
		t.stopped = true
		close(t.stop)
		t.interrupt()
		t.sweeper.stop()
	}
}

// SetQuorum sets whether this broker can reach a majority of the replicas. While it cannot, everything pending is
// answered at once and new operations are refused with CodeNoQuorum. Raft may still commit what was proposed.
func (p *Partition) SetQuorum(hears bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.noQuorum != hears {
		return
	}
	p.noQuorum = !hears
	if hears {
		close(p.quorumBack)
		return
	}
	p.quorumBack = make(chan struct{})
	p.renewLeadership()
	if p.term != nil {
		p.term.interrupt()
	}
}

// Leading returns the epoch in which this replica serves and a channel that is closed when it has lost the
// leadership. ok is false while it does not lead, or has not begun an epoch yet. The epoch grows, on the same channel,
// when a failed proposal made a new one necessary.
func (p *Partition) Leading() (epoch protocol.Epoch, lost <-chan struct{}, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.term == nil || p.term.epoch == 0 {
		return 0, nil, false
	}
	return p.term.epoch, p.term.stop, true
}

// Status is a momentary view of a replica.
type Status struct {
	Leading  bool              // leads and serves
	Claiming bool              // elected, the first epoch of the term is not begun yet
	Term     uint64            // of Raft
	Epoch    protocol.Epoch    // newest applied here
	Leader   protocol.BrokerID // as Raft believes here, 0: none known
	Pending  int               // operations accepted and not yet answered
	NoQuorum bool
	DiskLow  bool
}

// Status returns a momentary view of the replica.
func (p *Partition) Status() Status {
	epoch, _ := p.fsm.Leader()
	p.mu.Lock()
	defer p.mu.Unlock()
	s := Status{
		Term: p.lead.Term, Epoch: epoch, Leader: p.lead.Leader,
		NoQuorum: p.noQuorum, DiskLow: p.diskLow.Load(),
	}
	if t := p.term; t != nil {
		s.Leading, s.Claiming, s.Pending = t.epoch != 0, t.epoch == 0, t.pending
	}
	return s
}

// FSM returns the state machine, for reads.
func (p *Partition) FSM() *fsm.Machine { return p.fsm }

// KeyQueue returns the queue in which the writers of contended keys wait.
func (p *Partition) KeyQueue() *keyqueue.Queue { return &p.keyQueue }

// TP names the partition.
func (p *Partition) TP() protocol.TopicPartition { return p.cfg.TP }

// Shard returns its Raft shard.
func (p *Partition) Shard() uint64 { return p.cfg.Shard }

// refusal returns why a new operation is refused now, or nil. p.mu is held.
func (p *Partition) refusal() *protocol.Error {
	switch {
	case p.closed:
		return protocol.Errorf(protocol.CodeUnavailable, "partition %s of %s is closed on broker %d",
			p.cfg.TP, p.cfg.Topic, p.cfg.Self)
	case p.term == nil:
		return p.notLeader()
	case p.noQuorum:
		return protocol.Errorf(protocol.CodeNoQuorum, "broker %d does not hear a majority of the replicas of %s",
			p.cfg.Self, p.cfg.TP)
	case p.fsm.Sealed():
		return p.sealedError()
	}
	return p.cfg.Refusal()
}

// notLeader returns an error that names the leader known to Raft, with its epoch if that is applied here. p.mu is held.
func (p *Partition) notLeader() *protocol.Error {
	e := protocol.Errorf(protocol.CodeNotLeader, "broker %d does not lead partition %s", p.cfg.Self, p.cfg.TP)
	if p.lead.Leader == p.cfg.Self {
		return e
	}
	e.Leader = p.lead.Leader
	if epoch, broker := p.fsm.Leader(); broker == e.Leader {
		e.Epoch = epoch
	}
	return e
}

// age returns the time since the partition was made, the clock of pending operations.
func (p *Partition) age() time.Duration { return time.Since(p.started) }
