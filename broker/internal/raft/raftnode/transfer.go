package raftnode

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// transferSilence bounds the silence of a transfer whose caller names no bound, and transferBarriers does where brokers are far from each
	// other or busy: it is so many times what a barrier takes. Two are needed, one for what is outstanding and one that shows the end.
	transferSilence  = time.Second
	transferBarriers = 4
	// transferEvery is how often the target is told to stand for election, transferWindow for how long: it ignores that
	// while it has not applied all it knows to be committed. That is what brokers need that are near each other; two round trips
	// come on top of it. transferLook is how often the outcome is looked at.
	transferEvery  = 20 * time.Millisecond
	transferWindow = 500 * time.Millisecond
	transferLook   = 2 * time.Millisecond
	// successorLimit bounds how long the new leader is awaited.
	successorLimit = 5 * time.Second
)

// Errors of Transfer, which change nothing.
var (
	ErrNotLeader = errors.New("this replica does not lead")
	ErrLearner   = errors.New("that replica has no vote")
)

// Handover is the part of its caller in a transfer.
type Handover struct {
	// Barrier proposes a command without effect, waits for it and returns its index in the log, or a higher one that was
	// applied.
	Barrier func(context.Context) (index uint64, err error)
	// Silence returns when nothing is outstanding and nothing will be proposed, but for the barrier. The caller ends the
	// silence when Transfer returns.
	Silence func(context.Context) error
	// Silent is how long the silence may last until the target is told; 0: transferSilence, or transferBarriers. It ends with the context, and
	// does not begin while a barrier takes more than half of what is left: those who publish would wait for several, perhaps in vain.
	Silent time.Duration
}

// silence returns how long the silence may last if a barrier takes way.
func (h Handover) silence(ctx context.Context, way time.Duration) time.Duration {
	limit := h.Silent
	if limit == 0 {
		limit = max(transferSilence, transferBarriers*way)
	}
	if end, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(end))
	}
	return limit
}

// Transfer hands the leadership of a shard led here to the replica on another broker and returns when the term is
// over and somebody leads, or ctx ends. With an empty Handover nobody falls silent: if something is proposed in that moment, another replica than
// the target may win.
//
// Dragonboat's own transfer makes the leader refuse all proposals for an election timeout, and tells the target once; a
// target that has not applied the last entry yet ignores it, so that a hand-over costs two seconds of writes every now
// and then. So we do it ourselves: the target's answer to a barrier shows that it has the log; then the caller falls
// silent, a second barrier shows that the target has all of it, and it gets the TimeoutNow of a transfer until it
// stands for election. Failing before that costs nothing: this replica leads on. A target that lacked entries would lose
// the election and cost everybody their leader; that is why it is waited for, and at first without silence. Once the
// target is told it cannot be told otherwise, so the outcome is awaited even if ctx ends, for as long as the way takes.
func (n *Node) Transfer(ctx context.Context, id uint64, to protocol.BrokerID, h Handover) error {
	s, ok := n.shard(id)
	if !ok || !n.gate.enter() {
		return ErrStopped
	}
	n.gate.leave() // not held while waiting
	replica, ok := s.peers.replicaOn(to)
	l, _ := n.Leader(id)
	switch {
	case !ok:
		return fmt.Errorf("raftnode: transfer shard %d to broker %d: %w", id, to, ErrUnknown)
	case !l.Self:
		return fmt.Errorf("raftnode: transfer shard %d: %w", id, ErrNotLeader)
	case replica == s.self:
		return nil
	case !n.votes(s, replica):
		return fmt.Errorf("raftnode: transfer shard %d to broker %d: %w", id, to, ErrLearner)
	}
	if h.Barrier == nil {
		h = n.unsilenced(id)
	}
	defer n.beginRequest(id)()
	waiting, done := n.gate.bound(ctx)
	defer done()
	way, err := n.follow(waiting, watched{id, replica}, h)
	if err == nil {
		told, done := n.gate.bound(context.WithoutCancel(ctx))
		defer done()
		m := pb.Message{Type: pb.TimeoutNow, ShardID: id, From: s.self, To: replica, Term: l.Term}
		if err = n.resend(told, m, to, transferWindow+2*way); err == nil {
			n.awaitSuccessor(told, id, l.Term)
			return nil
		}
	}
	return fmt.Errorf("raftnode: transfer shard %d to broker %d: %w", id, to, err)
}

// resign tells the followers of a removed replica to stand for election, if it led a term. No leader proposes its own
// removal, but it can win an election while that is in the log. Its broker lives on, so only Raft's election timeout
// would end the term. The replica has stopped and cannot see the outcome, so it tells each follower in turn, beginning
// with the longest log. They ignore the message once the term is over.
func (n *Node) resign(s *shard, term uint64) {
	for _, replica := range s.peers.followers(term) {
		m := pb.Message{Type: pb.TimeoutNow, ShardID: s.id, From: s.self, To: replica, Term: term}
		for range transferWindow / transferEvery {
			if n.send(n.gate.ctx, s.peers.broker(replica), m) != nil || !wait.For(n.gate.ctx, transferEvery) {
				break
			}
		}
	}
}

// awaitSuccessor returns when somebody leads after a term, after successorLimit, or when ctx ends. A target that dies while it stands has cost this
// leader its term, and nobody died who led: package liveness lets who has led last stand again.
func (n *Node) awaitSuccessor(ctx context.Context, id, term uint64) {
	ctx, cancel := context.WithTimeout(ctx, successorLimit)
	defer cancel()
	look := time.Tick(transferLook)
	for {
		if l, known := n.Leader(id); known && l.Term > term {
			return
		}
		select {
		case <-look:
		case <-ctx.Done():
			return
		}
	}
}

// follow returns when the caller is silent and the target has everything, and how long the target took to show that: a round trip to it
// and what the brokers have to do besides.
func (n *Node) follow(ctx context.Context, target watched, h Handover) (way time.Duration, err error) {
	w := n.tap.watch(target)
	defer n.tap.unwatch(w)
	if match, _, ok := n.Progress(target.shard, target.replica); ok {
		w.saw(match)
	}
	show := func(ctx context.Context) error {
		begun := time.Now()
		index, err := h.Barrier(ctx)
		if err != nil {
			return fmt.Errorf("barrier: %w", err)
		}
		err = w.await(ctx, index)
		way = time.Since(begun)
		return err
	}
	limit := time.Duration(0)
	for way > limit/2 || limit == 0 {
		if err := show(ctx); err != nil {
			return way, err
		}
		// A target that has everything passes each barrier without a look at ctx.
		if limit = h.silence(ctx, way); limit <= 0 {
			return way, context.DeadlineExceeded
		}
	}
	silent, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := h.Silence(silent); err != nil {
		return way, fmt.Errorf("silence: %w", err)
	}
	err = show(silent)
	return way, err
}

// unsilenced is the part of a caller that has no control over what is proposed: the target has to have what is in the log.
func (n *Node) unsilenced(id uint64) Handover {
	return Handover{
		Silence: func(context.Context) error { return nil },
		Barrier: func(context.Context) (uint64, error) {
			last, ok := n.LastIndex(id)
			if !ok {
				return 0, ErrStopped
			}
			return last, nil
		},
	}
}

// resend sends m until the term it bears is over, at most for the window.
func (n *Node) resend(ctx context.Context, m pb.Message, to protocol.BrokerID, window time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, window)
	defer cancel()
	look := time.Tick(transferLook)
	for i := 0; ; i++ {
		if i%int(transferEvery/transferLook) == 0 {
			if err := n.send(ctx, to, m); err != nil {
				return err
			}
		}
		select {
		case <-look:
		case <-ctx.Done():
			return fmt.Errorf("it did not stand for election: %w", ctx.Err())
		}
		if l, known := n.Leader(m.ShardID); l.Term != m.Term || known && !l.Self {
			return nil
		}
	}
}

// send gives messages to the transport, which does not block.
func (n *Node) send(ctx context.Context, to protocol.BrokerID, msgs ...pb.Message) error {
	if !n.gate.enter() {
		return ErrStopped
	}
	defer n.gate.leave()
	conn, err := n.tap.transport.GetConnection(ctx, raftnet.Target(to))
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.SendMessageBatch(pb.MessageBatch{
		Requests: msgs, DeploymentId: n.cfg.ClusterID, SourceAddress: raftnet.Target(n.cfg.Self),
		BinVer: raftio.TransportBinVersion,
	})
}
