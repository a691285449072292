package routing

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ErrNotLeading refuses a call that only the leader of a partition may serve.
var ErrNotLeading = protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead the partition")

// LeaderFinder follows the leader of a partition through the attempts of one request, from any broker. The caller tries
// the result of Next. After a failure it calls Redirect and, if the failure is temporary, Await, and starts over. A
// LeaderFinder belongs to one goroutine.
type LeaderFinder struct {
	watcher *LeaderWatcher
	tp      protocol.TopicPartition
	tried   wire.Leader // the last result of Next
	hint    wire.Leader // the newest leader that another broker has named
}

// Finder returns a LeaderFinder for tp.
func (m *LeaderWatcher) Finder(tp protocol.TopicPartition) *LeaderFinder {
	return &LeaderFinder{watcher: m, tp: tp}
}

// Next returns the leader to try. It may be this broker, and its ID is 0 if no leader is known.
func (f *LeaderFinder) Next() wire.Leader {
	f.tried = f.newest()
	return f.tried
}

func (f *LeaderFinder) newest() wire.Leader {
	leader, epoch := f.watcher.leaders.Leader(f.tp)
	if f.hint.Epoch > epoch {
		leader, epoch = f.hint.Leader, f.hint.Epoch
	}
	return wire.Leader{Topic: f.tp.Topic, Partition: f.tp.Partition, Leader: leader, Epoch: epoch}
}

// Redirect records the leader that err names, if it is newer than the one that was tried. Another broker may know of an
// election before this one does.
func (f *LeaderFinder) Redirect(err error) {
	if pe, ok := errors.AsType[*protocol.Error](err); ok && pe.Leader != 0 && pe.Epoch > f.tried.Epoch {
		f.hint = wire.Leader{Leader: pe.Leader, Epoch: pe.Epoch}
	}
}

// Outdated reports whether a newer epoch is known than the one that was tried.
func (f *LeaderFinder) Outdated() bool { return f.newest().Epoch > f.tried.Epoch }

// WithCancelOnChange returns a context that is cancelled when this broker learns of a leader in a newer epoch than the
// one that was tried. The caller must call cancel.
func (f *LeaderFinder) WithCancelOnChange(ctx context.Context) (_ context.Context, cancel func()) {
	ctx, changed := context.WithCancel(ctx)
	stop := f.watcher.After(wire.Leader{Topic: f.tp.Topic, Partition: f.tp.Partition, Epoch: f.tried.Epoch}, changed)
	return ctx, func() {
		stop()
		changed()
	}
}

// Await waits for a newer leader than the one that was tried, and reports whether there is one. It gives up after
// backoff or when ctx ends.
func (f *LeaderFinder) Await(ctx context.Context, backoff time.Duration) bool {
	if f.hint.Epoch > f.tried.Epoch {
		return true
	}
	changed, cancel := f.WithCancelOnChange(ctx)
	defer cancel()
	return !wait.For(changed, backoff) && ctx.Err() == nil
}
