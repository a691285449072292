package transaction

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// SessionID returns the transactional ID of a native session.
func SessionID(session uint64) string { return fmt.Sprintf("native-%016x", session) }

// Commit runs a native transaction, or returns the outcome of an earlier call with the same session and sequence. It
// ignores the owner and client in the request. An error says nothing about the outcome.
func (c *Coordinator) Commit(ctx context.Context, by Caller, r *wire.CommitTransaction) (out wire.TransactionOutcome, err error) {
	var t *entry
	var decided, completed <-chan struct{}
	var prepare func()
	err = c.update(ctx, by, SessionID(r.Session), func(e *entry) (err error) {
		if prepare, err = e.beginNative(by, r); err == nil {
			t, decided, completed = e, e.decided, e.completed
		}
		return err
	})
	if prepare != nil {
		prepare() // even if ctx has ended, because the client's next attempt only waits for the outcome
	}
	if err != nil {
		return out, err
	}
	if decided != nil {
		if err := t.s.Await(ctx, decided); err != nil {
			return out, err
		}
	}
	return t.outcome(ctx, r.Sequence, completed)
}

// beginNative begins a transaction unless the request is a repeat, and returns the function that decides it, if
// that is still necessary.
func (t *entry) beginNative(by Caller, r *wire.CommitTransaction) (prepare func(), err error) {
	switch {
	case r.Session == 0 || r.Sequence == 0:
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the session and the sequence of a transaction must not be 0")
	case t.exists() && !t.Native:
		return nil, protocol.Errorf(protocol.CodeForbidden, "transactional ID %q belongs to a Kafka producer", t.ID)
	case r.Sequence < t.Number:
		return nil, errSuperseded
	case r.Sequence == t.Number:
		return nil, nil
	case t.State.Open():
		return nil, errCompleting
	}
	if err := t.s.claim(t, by); err != nil {
		return nil, err
	}
	t.Native, t.TimeoutMillis, t.Generation = true, uint32(prepareTimeout.Milliseconds()), t.s.generation()
	t.begin(r.Sequence)
	// The other partitions would hold up their readers and lock their keys until the timeout, and again with every retry.
	for _, p := range r.Parts {
		if err := t.s.c.cfg.Offline(protocol.TopicPartition{Topic: p.Topic, Partition: p.Partition}); err != nil {
			t.abort(err)
			return nil, nil
		}
	}
	t.Partitions = participants(r.Parts, r.Guarded)
	t.save()
	id, written, decided := t.transaction(), t.written, t.decided
	return func() { t.prepare(id, r.Parts, written, decided) }, nil
}

var errSuperseded = protocol.Errorf(protocol.CodeInvalidTransactionState, "the session has begun a later transaction, so the outcome is no longer known")

// participants lists the partitions of a transaction. If it writes keys, the partitions with acknowledgements commit
// last. A consumer that takes over then finds the keys that belong to its cursor.
func participants(parts []wire.TransactionPart, guarded bool) []wire.Participant {
	acknowledges := func(p wire.TransactionPart) bool { return len(p.Cursors)+len(p.Jobs) > 0 }
	writes := slices.ContainsFunc(parts, func(p wire.TransactionPart) bool { return !acknowledges(p) })
	all := make([]wire.Participant, len(parts))
	for i, p := range parts {
		all[i] = wire.Participant{Topic: p.Topic, Partition: p.Partition, Last: writes && acknowledges(p)}
		all[i].Guard = guarded && i == 0
	}
	return all
}

// prepare sends the parts to their partitions, and decides. It takes store.mu itself. The transaction's timer bounds it.
func (t *entry) prepare(id state.Transaction, parts []wire.TransactionPart, written, decided <-chan struct{}) {
	s := t.s
	if s.Await(context.Background(), written) != nil {
		return
	}
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()
	go func() {
		_ = s.Await(ctx, decided) // the timer or an operator may abort the transaction first
		cancel()
	}()
	err := s.c.prepareParts(ctx, id, parts)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.Stopped() || wait.IsClosed(decided):
	case t.stale():
		t.abort(errRecoveredNative)
	case err == nil:
		t.decide(true)
	case errors.As(err, new(*protocol.Error)):
		t.abort(err)
	default:
		t.abort(protocol.Errorf(protocol.CodeUnavailable, "%v", err))
	}
}

// prepareParts prepares the compacted partitions before the others. A conflict over keys then leaves no aborted records
// in any log, whose partition would have to remember them until retention removes them.
func (c *Coordinator) prepareParts(ctx context.Context, id state.Transaction, parts []wire.TransactionPart) error {
	var keys, logs []*wire.TransactionPart
	publishes := false
	for i := range parts {
		if p := &parts[i]; len(p.Checks) > 0 || c.cfg.Compacted != nil && c.cfg.Compacted(p.Topic) {
			keys = append(keys, p)
		} else {
			logs, publishes = append(logs, p), publishes || len(p.Batches) > 0
		}
	}
	if !publishes {
		keys, logs = append(keys, logs...), nil
	}
	for _, round := range [][]*wire.TransactionPart{keys, logs} {
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(maxParallel)
		for _, p := range round {
			group.Go(func() error {
				return c.cfg.Apply(ctx, protocol.TopicPartition{Topic: p.Topic, Partition: p.Partition}, state.TransactionPrepare(id, state.OnlyPart, p))
			})
		}
		if err := group.Wait(); err != nil {
			return err
		}
	}
	return nil
}

// outcome returns the decision on a transaction once it is committed. It takes store.mu itself. It also waits a while
// for the partitions, so that the client finds its own writes, and does not conflict with its own locks.
func (t *entry) outcome(ctx context.Context, number uint64, completed <-chan struct{}) (out wire.TransactionOutcome, err error) {
	t.s.mu.Lock()
	current, written := t.Number == number, t.written
	if out.Aborted = t.Reason; bug("bug.late-commit") {
		out.Aborted = nil
	}
	t.s.mu.Unlock()
	if !current {
		return out, errSuperseded
	}
	if err := t.s.Await(ctx, written); err != nil {
		return out, err
	}
	ctx, cancel := context.WithTimeout(ctx, applyWait)
	defer cancel()
	out.Pending = t.s.Await(ctx, completed) != nil
	return out, nil
}
