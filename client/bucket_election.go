package client

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"math"
)

// ErrNoLeader means that nobody leads an [Election] at the moment.
var ErrNoLeader = errors.New("the election has no leader")

// Election chooses one leader among any number of candidates. It is a [Lock] whose key holds a value that describes the
// leader, such as its address. It is safe for concurrent use by multiple goroutines, and need not be closed.
//
// A candidate never deposes a leader: it waits until the leader resigns or its session ends. A leader that cannot reach a
// majority of the partition's replicas loses its leadership, and finds out before another candidate can be elected.
type Election struct{ request lockRequest }

// ElectedLeader describes the leader of an [Election]. The zero value means that there is none.
type ElectedLeader struct {
	Value []byte   // what the leader passed to Campaign
	Token Revision // its fencing token, which grows with every election
}

// Leadership is the lock that the leader of an [Election] holds. The leader must stop leading when Done is closed.
type Leadership struct{ *Lock }

// Election returns the election at key. Each campaign has a session of its own, which opts configure.
func (b *Bucket) Election(key string, opts ...SessionOption) *Election {
	return &Election{lockRequest{b: b, opts: opts, key: key, wait: true}}
}

// Election is like [Bucket.Election], but binds campaigns to this session; see [Session.Lock].
func (s *Session) Election(key string) *Election {
	return &Election{lockRequest{b: s.b, shared: s, key: key, wait: true}}
}

// Campaign waits until the caller is the leader, or until ctx is done, and publishes value for as long as it leads. Once
// it has returned, ctx no longer matters. A call that fails does not leave the caller elected.
func (e *Election) Campaign(ctx context.Context, value []byte) (*Leadership, error) {
	request := e.request
	request.value = bytes.Clone(value) // the write may outlast the call
	l, err := request.acquire(ctx)
	if err != nil {
		return nil, err
	}
	return &Leadership{l}, nil
}

// Resign ends the leadership, so that another candidate is elected at once. It is the same as [Lock.Unlock].
func (l *Leadership) Resign(ctx context.Context) error { return l.Unlock(ctx) }

// Leader returns the current leader, or [ErrNoLeader]. The read is linearizable. A leader that has vanished is reported
// until its session has expired.
func (e *Election) Leader(ctx context.Context) (leader ElectedLeader, err error) {
	b, key := e.request.b, e.request.key
	if err = checkKey(key); err == nil {
		leader, err = b.lockState(ctx, key)
	}
	if err == nil && leader.Token == 0 {
		err = ErrNoLeader
	}
	if err != nil {
		return leader, b.keyError("get the leader of", key, err)
	}
	return leader, nil
}

// Observe returns an iterator that yields the current leader, and then every change. It yields the zero value while there
// is no leader. An observer that lags may skip leaders, but never misses the latest. The iterator stops after yielding an
// error, as it does when ctx is done, and stops without one when the bucket is closed.
func (e *Election) Observe(ctx context.Context) iter.Seq2[ElectedLeader, error] {
	b, key := e.request.b, e.request.key
	return func(yield func(ElectedLeader, error) bool) {
		if err := checkKey(key); err != nil {
			yield(ElectedLeader{}, b.keyError("observe", key, err))
			return
		}
		last := Revision(math.MaxUint64)
		for leader, err := range b.watchKey(ctx, key) {
			if (err != nil || leader.Token != last) && !yield(leader, err) {
				return
			}
			last = leader.Token
		}
	}
}
