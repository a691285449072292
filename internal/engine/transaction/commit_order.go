package transaction

import (
	"context"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// A compacted partition gives the records of a native transaction their offsets at the commit. The client is answered only
// when the leader has queued that commit, or its next write could enter the log first.

type commitKey struct {
	in        Participant
	operation string
}

// queuedCommit is a commit that its partition has not answered yet.
type queuedCommit struct {
	done chan struct{}
	err  error // set before done is closed
}

// QueueCommit returns once a commit precedes all later operations of the partition's leader. It is not durable then, so
// the coordinator must also call [Resolver.End].
func (r *Resolver) QueueCommit(p Participant, o state.Op) error {
	_, lost, leads := p.Leading()
	if !leads {
		return protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead the partition")
	}
	encoded := o.Encode()
	o, _ = state.DecodeTransaction(encoded) // the copy outlives the request
	key, c := commitKey{p, string(encoded)}, &queuedCommit{done: make(chan struct{})}
	r.mu.Lock()
	r.queued[key] = c
	r.mu.Unlock()
	p.ProposeIn(lost, o, false, func(_ state.Result, err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.queued, key)
		c.err = err
		close(c.done)
	})
	if wait.IsClosed(c.done) {
		return c.err
	}
	return nil
}

// End has a partition apply the outcome of a transaction. It proposes a queued commit again only if that fails.
func (r *Resolver) End(ctx context.Context, p Participant, o state.Op) error {
	r.mu.Lock()
	c := r.queued[commitKey{p, string(o.Encode())}]
	r.mu.Unlock()
	if c != nil {
		select {
		case <-c.done:
			if c.err == nil {
				return nil
			}
		case <-ctx.Done():
			return protocol.Errorf(protocol.CodeTimeout, "gave up waiting for the partition: %v", context.Cause(ctx))
		}
	}
	_, err := p.Do(ctx, o)
	return err
}

// AwaitInherited holds a write back until a compacted partition has applied the commits that an earlier leader may have
// queued and lost. It waits only during the first applyWait of a leadership.
func (r *Resolver) AwaitInherited(ctx context.Context, p Participant) {
	if !p.Compacted() {
		return
	}
	led := p.LedFor()
	if led >= applyWait {
		return
	}
	latest := r.now().Add(prepareTimeout + deadlineSlack - led).UnixMilli() // the deadline of one that began with the leadership
	if inherited := slices.DeleteFunc(nativeParts(p), func(t openPart) bool { return t.Deadline > latest }); len(inherited) > 0 {
		r.resolveAll(ctx, inherited, applyWait-led)
	}
}
