package partition

import (
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
)

// maxProposalOps bounds the operations of one proposal, and so its result.
const maxProposalOps = 4096

// Up to maxLargeProposals of at least largeProposalBytes may be outstanding beyond Config.MaxProposals. With full
// batches, all of them together hold the default Config.MaxPendingBytes.
const maxLargeProposals, largeProposalBytes = 28, 128 << 10

// maxPooledBuilder has room for the full batches of Kafka clients, which are larger than Config.MaxProposalBytes.
const maxPooledBuilder = 2 << 20

// builders are shared by all partitions, so that an idle one holds no memory for commands. One is in use per partition
// that is proposing at the moment.
var builders = sync.Pool{New: func() any { return new(state.Builder) }}

// opLists are the []op of proposals.
var opLists = sync.Pool{New: func() any { return new([]op) }}

// epochPipeline holds the outstanding proposals of one epoch. The proposer (the term's goroutine) fills it, and the
// reaper empties it in order. They are separate goroutines so that the next proposal is on its way while the previous
// one is being committed. After the first failure the reaper answers nothing more, because a later operation may have
// been refused only for the gap.
type epochPipeline struct {
	t     *term
	epoch protocol.Epoch
	halt  <-chan struct{} // the epoch is over: leadership or the majority was lost

	// slots has a token for each outstanding proposal. The proposer takes a token before it takes operations from the
	// queue, so those that arrive while no token is free are merged.
	slots, largeSlots chan struct{}
	// proposals are outstanding, in order. It never blocks: it has room for as many as there are slots.
	proposals chan pendingProposal
	failed    chan struct{} // closed by the reaper at the first failed proposal

	// These belong to the proposer.
	copy     copyLimiter
	reserver reserver

	left []op // of the proposals from the first failed one on; the reaper's, then the proposer's
}

// pendingProposal is one proposal outstanding.
type pendingProposal struct {
	proposal *raftnode.Proposal
	ops      *[]op // operation i has result i
	at       time.Time
	slot     chan struct{} // holds its token
}

// serve proposes what is queued until the epoch ends. What was proposed and not answered by then is in the queue
// again, in its order and before everything else.
func (p *Partition) serve(t *term, epoch protocol.Epoch, halt <-chan struct{}) {
	e := &epochPipeline{
		t: t, epoch: epoch, halt: halt, copy: p.newCopyLimiter(), reserver: p.newReserver(),
		slots:      make(chan struct{}, p.cfg.MaxProposals),
		largeSlots: make(chan struct{}, maxLargeProposals),
		proposals:  make(chan pendingProposal, p.cfg.MaxProposals+maxLargeProposals),
		failed:     make(chan struct{}),
	}
	reaped := make(chan struct{})
	go func() {
		defer close(reaped)
		p.reap(e)
	}()
	p.propose(e)
	close(e.proposals)
	<-reaped
	p.requeue(t, e.left)
	p.mu.Lock()
	t.serving = false
	t.signalIdle()
	p.mu.Unlock()
}

// EndEpoch makes the leader begin a new epoch if it still serves in this one. Outstanding proposals complete first.
func (p *Partition) EndEpoch(epoch protocol.Epoch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if t := p.term; t != nil && t.epoch == epoch && !t.hold { // a hand-over ends the epoch anyway
		p.endedEpoch.Store(uint64(epoch))
		select {
		case t.wake <- struct{}{}:
		default:
		}
	}
}

// propose merges what is queued into proposals until the epoch ends.
func (p *Partition) propose(e *epochPipeline) {
	if !p.reserve(e, nil) { // An idle partition needs a reservation too.
		return
	}
	for {
		select {
		case e.slots <- struct{}{}:
		case <-e.halt:
			return
		case <-e.failed:
			return
		}
		ops := p.next(e)
		if ops == nil {
			return
		}
		p.limitCopy(e, *ops)
		injected.MayPause(e.halt)
		failpoint.Hit("beforePropose")
		proposal, ok := p.offer(e, *ops)
		if !ok {
			p.requeue(e.t, *ops)
			putOps(ops)
			return
		}
		failpoint.Hit("afterProposeBeforeCommit")
		for i := range *ops {
			o := &(*ops)[i]
			o.proposed, o.repeated = true, o.proposed
		}
		e.proposals <- pendingProposal{proposal: proposal, ops: ops, at: time.Now(), slot: e.slotFor(*ops)}
	}
}

// slotFor moves the token of a large proposal to largeSlots if there is room, and returns the channel that holds it.
// Merging gains nothing at that size, and a few proposals cannot fill a long link.
func (e *epochPipeline) slotFor(ops []op) chan struct{} {
	size := 0
	for i := range ops {
		size += ops[i].Size()
	}
	if size < largeProposalBytes || len(e.largeSlots) == cap(e.largeSlots) {
		return e.slots
	}
	e.largeSlots <- <-e.slots
	return e.largeSlots
}

// next waits for operations and takes as many as fit into one proposal, at least one. It returns nil when the epoch
// ends.
func (p *Partition) next(e *epochPipeline) *[]op {
	for {
		if p.endedEpoch.Load() == uint64(e.epoch) {
			return nil
		}
		if ops := p.takeOps(e.t); ops != nil {
			return ops
		}
		select {
		case <-e.t.wake:
		case <-e.halt:
			return nil
		case <-e.failed:
			return nil
		}
	}
}

func (p *Partition) takeOps(t *term) *[]op {
	p.mu.Lock()
	defer p.mu.Unlock()
	halted := t.hold || t.stopped
	if halted || !t.pressing || t.queue.len() == 0 {
		return nil
	}
	ops := opLists.Get().(*[]op)
	size := state.MaxCommandHeaderSize
	for tied := false; t.queue.len() > 0 && (tied || len(*ops) < maxProposalOps); {
		size += t.queue.front().Size()
		if len(*ops) > 0 && size > p.cfg.MaxProposalBytes && !tied {
			break
		}
		tied = t.queue.front().tied
		*ops = append(*ops, t.queue.pop())
	}
	t.pressing = t.queue.len() > 0
	return ops
}

func putOps(ops *[]op) {
	clear(*ops)
	if cap(*ops) <= maxProposalOps {
		*ops = (*ops)[:0]
		opLists.Put(ops)
	}
}

// offer proposes operations. If Raft refuses them, they are certainly not in the log, and offer repeats them before
// anything else to keep the order. It reports false if the epoch ends meanwhile, or if the oldest operation exceeds
// PendingTimeout.
func (p *Partition) offer(e *epochPipeline, ops []op) (*raftnode.Proposal, bool) {
	if !p.reserve(e, ops) {
		return nil, false
	}
	b := builders.Get().(*state.Builder)
	p.beginCommand(b, e.epoch, ops)
	for i := range ops {
		b.Add(ops[i].Op)
	}
	defer func() {
		if b.Size() <= maxPooledBuilder { // not one that a giant batch has grown
			builders.Put(b)
		}
	}()
	for wait := retryMin; ; wait = min(2*wait, retryMax) {
		proposal, err := p.cfg.Node.Propose(p.cfg.Shard, b.Bytes())
		if err == nil {
			p.metrics.proposed(len(ops), b.Size())
			return proposal, true
		}
		p.metrics.refused.Inc()
		p.log.Debug("proposal not accepted", "epoch", e.epoch, "err", err)
		p.sleep(wait, e.halt)
		select {
		case <-e.halt:
			return nil, false
		case <-e.failed:
			return nil, false
		default:
		}
		if p.age()-ops[0].since > p.cfg.PendingTimeout {
			return nil, false
		}
	}
}

// reap answers the operations of completed proposals, in order. It stops at the first failed one, or when the epoch is
// halted.
func (p *Partition) reap(e *epochPipeline) {
	expire := time.NewTimer(p.cfg.ProposalTimeout)
	defer expire.Stop()
	broken := false
	var bug injectedBug
	for s := range e.proposals {
		if !broken && bug.acks(p, e, s) {
			continue
		}
		if !broken {
			expire.Reset(p.cfg.ProposalTimeout - time.Since(s.at))
			r, ok := s.proposal.Wait(e.halt, expire.C)
			if p.appliedInEpoch(e, s, r, ok) {
				p.reply(e, s, r)
				putOps(s.ops)
				<-s.slot
				continue
			}
			broken = true
			close(e.failed)
		}
		e.left = append(e.left, *s.ops...)
		putOps(s.ops)
	}
}

// appliedInEpoch reports whether a proposal was applied in its epoch.
func (p *Partition) appliedInEpoch(e *epochPipeline, s pendingProposal, r raftnode.Result, ended bool) bool {
	if ended && r.Outcome == raftnode.Committed && r.Value != state.ValueFenced {
		p.metrics.commitTime.Observe(time.Since(s.at).Seconds())
		return true
	}
	select {
	case <-e.halt: // known already
		return false
	default:
	}
	p.metrics.failed.Inc()
	epoch, broker := state.ParseFenced(r.Data)
	p.log.Info("proposal failed, beginning a new epoch", "epoch", e.epoch, "ended", ended, "outcome", r.Outcome,
		"current", epoch, "leader", broker, "after", time.Since(s.at))
	return false
}

func (p *Partition) reply(e *epochPipeline, s pendingProposal, r raftnode.Result) {
	ops := *s.ops
	p.releaseAll(e.t, ops)
	if r.Value != state.ValueOK {
		p.log.Error("the state machine does not understand a command", "epoch", e.epoch, "value", r.Value)
		r.Data = nil // every operation is answered as CodeInternal
	}
	withheld := p.cfg.Refusal()
	if withheld != nil { // Another site may already have continued without this command.
		withheld = protocol.Errorf(protocol.CodeOutcomeUnknown, "%s; the operation was in flight", withheld.Message)
	}
	for i := range ops {
		result := state.ParseResult(r.Data, i)
		if ops[i].IsAppend() && result.Rejected() != 0 {
			p.metrics.rejected.Inc()
		}
		ops[i].answer(result, e.epoch, withheld)
	}
	p.wakeSweeper()
}

// requeue puts operations back in front of the queue.
func (p *Partition) requeue(t *term, ops []op) {
	if len(ops) == 0 {
		return
	}
	failpoint.Hit("operationsRequeued")
	p.metrics.requeued.Add(float64(len(ops)))
	p.mu.Lock()
	t.queue.unpop(ops)
	t.pressing = true
	p.mu.Unlock()
}
