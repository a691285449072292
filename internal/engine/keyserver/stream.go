package keyserver

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/internal/engine/keysnapshot"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The bounds on the unanswered requests of one stream and of one Budget; see the package comment.
const (
	maxReads       = 4096
	maxOthers      = 1024
	maxBudgetBytes = 8 << 20
	requestBytes   = 160 // about what a request takes in memory without its keys
)

// Budget counts the memory of unanswered reads. The streams of one connection share it. The zero value is unused.
type Budget struct{ bytes atomic.Int64 }

var errTooManyReads = protocol.Errorf(protocol.CodeOverloaded,
	"too many reads are unanswered: a stream may have %d, and those of a connection may take %d bytes", maxReads, maxBudgetBytes)

// request is a request that has not been answered.
type request struct {
	wire.KeyRequest
	read     bool      // it counts against maxReads, and otherwise against maxOthers
	err      error     // why it fails, if that is known before Fill
	deadline time.Time // when a read stops waiting for its MinRevision; zero until it waits
	arrived  int64     // Partition.AgreedTime when a linearizable read came
	limited  bool      // the client is limited to prefixes; set only for operations on leases

	othersAhead bool // the answer to a LockWait
}

func (r *request) size() int {
	return requestBytes + len(r.Key) + len(r.From) + reservationSize(r.Reservation)
}

// Stream is the broker's end of one key stream.
type Stream struct {
	m      *Manager
	p      Partition
	client Client
	leader *leader         // nil if any replica may answer
	lost   <-chan struct{} // closed when the leadership ends or, with KeyOpen.Current, when the replica falls behind
	wake   chan struct{}   // for Wait
	space  chan struct{}   // for Request
	ctx    context.Context // ends with the stream
	cancel context.CancelFunc

	mu          sync.Mutex // guards the following
	unconfirmed []request  // waiting for the next round
	confirming  []request  // in the current round; only the leader's goroutine uses it
	reads       []request  // ready for Fill
	others      []request  // ready for Fill
	unanswered  load
	leaving     bool
	err         error // why the stream has ended

	// The remaining fields belong to the goroutine that calls Wait and Fill.
	due         []request       // reads that Fill has taken and not yet tried
	behind      []request       // reads that wait for their MinRevision
	retryAt     time.Time       // the earliest deadline in behind
	appended    <-chan struct{} // closed when the replica has changed since those were tried
	mayWait     bool            // reads may wait for the replica, so appended is kept up to date
	needsTick   bool            // a read waits for the clock of the key index
	indebted    bool            // the quota must be checked before the next read
	pausedUntil time.Time
	held        bool // see HoldRecords
	response    wire.KeyResponse
	snapshots   map[uint64]*keysnapshot.Snapshot // of unfinished lists
}

// load counts requests against the bounds of a stream.
type load struct{ reads, readBytes, others int }

func (l *load) count(r *request) {
	if !r.read {
		l.others++
		return
	}
	l.reads++
	l.readBytes += r.size()
}

// Request accepts a request, whose keys then belong to the stream. It waits while the client does not take its
// responses, and returns an error only if the stream or ctx has ended.
func (s *Stream) Request(ctx context.Context, m *wire.KeyRequest) error {
	s.m.metrics.requested(m.Op)
	r := request{KeyRequest: *m, err: s.check(m)}
	if m.Op == wire.KeyReserve {
		return s.reserve(ctx, r)
	}
	if m.Op == wire.LockWait {
		return s.awaitTurn(ctx, r)
	}
	r.read = r.err == nil && (m.Op == wire.KeyGet || m.Op == wire.KeyList)
	if r.err == nil && !r.read {
		var scope *keyscope.Scope
		scope, r.err = s.authorize(m)
		r.limited = scope != nil
	}
	if err := s.admit(ctx, &r); err != nil {
		return err
	}
	switch {
	case r.err != nil || s.leader == nil:
		s.ready(&r)
	case r.read:
		if !s.p.Held() { // the read would wait for an expiry that does not come
			r.arrived = s.p.AgreedTime()
		}
		s.awaitRound(&r)
	case r.Op == wire.LeaseGrant:
		s.leader.grant(s, r)
	case r.Op == wire.LeaseRevoke:
		s.leader.revoke(s, r)
	default:
		r.err = s.leader.leases.renew(r.Lease, s.leaseUser(&r))
		s.awaitRound(&r)
	}
	return nil
}

// check returns why a request is invalid.
func (s *Stream) check(m *wire.KeyRequest) error {
	switch m.Op {
	case wire.KeyGet, wire.KeyList:
		// From may be the successor of the longest key.
		if len(m.Key) > protocol.MaxKeyBytes || len(m.From) > protocol.MaxKeyBytes+1 {
			return protocol.Errorf(protocol.CodeInvalidRequest, "a key has %d bytes, but a compacted topic allows at most %d",
				max(len(m.Key), len(m.From)), protocol.MaxKeyBytes)
		}
		return nil
	case wire.KeyReserve, wire.LockWait:
		if s.leader == nil || m.Reservation == nil || m.Reservation.ID == 0 {
			return protocol.Errorf(protocol.CodeInvalidRequest, "a reservation needs an ID, and a stream to the leader")
		}
		return nil
	case wire.LeaseGrant, wire.LeaseRenew, wire.LeaseRevoke:
	default:
		return protocol.Errorf(protocol.CodeUnsupported, "this broker does not know key operation %d", m.Op)
	}
	switch {
	case s.leader == nil:
		return protocol.Errorf(protocol.CodeInvalidRequest, "only the leader serves leases, but this stream was opened for any replica")
	case m.Lease == 0:
		return protocol.Errorf(protocol.CodeInvalidRequest, "the ID of a lease cannot be 0")
	case m.Op == wire.LeaseGrant && (m.TTLMillis < protocol.MinLeaseMillis || m.TTLMillis > protocol.MaxLeaseMillis):
		return protocol.Errorf(protocol.CodeInvalidRequest, "a lease's time to live is %d ms, but must be from %d to %d ms",
			m.TTLMillis, protocol.MinLeaseMillis, protocol.MaxLeaseMillis)
	}
	return nil
}

func (s *Stream) authorize(m *wire.KeyRequest) (*keyscope.Scope, error) {
	if s.client.Authorize == nil {
		return nil, nil //nolint:nilnil // a nil scope is the whole topic
	}
	return s.client.Authorize(m)
}

func (s *Stream) leaseUser(r *request) leaseUser {
	if r.limited {
		return leaseUser{owner: s.client.LimitedOwner, limited: true}
	}
	return leaseUser{owner: s.client.Account, all: s.client.AnyLease}
}

// admit counts r against the stream's bounds. It turns a read that does not fit into a refusal.
func (s *Stream) admit(ctx context.Context, r *request) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.read && (s.unanswered.reads >= maxReads || s.client.Budget.bytes.Load() >= maxBudgetBytes) {
		r.read, r.err = false, errTooManyReads
	}
	if r.read {
		s.client.Budget.bytes.Add(int64(r.size()))
	} else {
		r.Key, r.From, r.Reservation = nil, nil, nil
	}
	for s.err == nil && !r.read && s.unanswered.others >= maxOthers {
		s.mu.Unlock()
		select {
		case <-s.space:
		case <-ctx.Done():
		}
		s.mu.Lock()
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	s.unanswered.count(r)
	return s.err
}

// ready passes a request to Fill.
func (s *Stream) ready(r *request) {
	s.mu.Lock()
	s.addReady(r)
	s.mu.Unlock()
	wait.Signal(s.wake)
}

// addReady is ready for a caller that holds s.mu.
func (s *Stream) addReady(r *request) {
	if r.read {
		s.reads = append(s.reads, *r)
	} else {
		s.others = append(s.others, *r)
	}
}

// awaitRound passes a request to Fill after the next round.
func (s *Stream) awaitRound(r *request) {
	s.mu.Lock()
	s.unconfirmed = append(s.unconfirmed, *r)
	first := len(s.unconfirmed) == 1
	s.mu.Unlock()
	if first {
		s.leader.enqueue(s)
	}
}

func (s *Stream) beginRound() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.confirming, s.unconfirmed = s.unconfirmed, s.confirming
}

// endRound ends the stream if the round has failed, so that the client looks for the leader.
func (s *Stream) endRound(err error) {
	if err != nil {
		s.end(err)
		return
	}
	s.confirming = s.deferBlocked(s.confirming)
	s.mu.Lock()
	for i := range s.confirming {
		s.addReady(&s.confirming[i])
	}
	s.confirming = recycle(s.confirming)
	s.mu.Unlock()
	wait.Signal(s.wake)
}

// recycle empties a list for reuse. It drops a large one, so that an idle stream holds little memory.
func recycle(list []request) []request {
	if cap(list) > 256 {
		return nil
	}
	clear(list)
	return list[:0]
}

// Leave reports that the client sends no more requests. Fill returns io.EOF with the last response.
func (s *Stream) Leave() {
	s.mu.Lock()
	s.leaving = true
	s.mu.Unlock()
	wait.Signal(s.wake)
}

// End ends the stream. The next Fill returns the first reason that was given, and answers no more requests.
func (s *Stream) End(why *protocol.Error) { s.end(why) }

func (s *Stream) end(why error) {
	defer s.cancel()
	s.mu.Lock()
	if s.err == nil {
		s.err = why
	}
	s.mu.Unlock()
	wait.Signal(s.wake)
	wait.Signal(s.space)
}

// Close releases the stream, after its other methods have returned. Its leases remain until they expire.
func (s *Stream) Close() {
	s.end(errClosed)
	s.client.Budget.bytes.Add(-int64(s.unanswered.readBytes))
	for _, snapshot := range s.snapshots {
		snapshot.Release()
	}
	s.m.metrics.streams.Dec()
}
