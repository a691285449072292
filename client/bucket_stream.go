package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The bounds on the requests that await a response on one key stream. Further callers wait for their turn. Together the
// bounds keep the keys below the 1 MiB that a broker accepts.
const (
	maxKeyCalls     = 256
	maxLongKeyCalls = 30 // those whose keys have more than longKeyBytes
	longKeyBytes    = 2 << 10
)

// The bounds on the pause before a request that was refused as overloaded is sent again.
const (
	minOverloadPause = 20 * time.Millisecond
	maxOverloadPause = time.Second
)

var errKeyTimeout = errors.New("the broker did not answer on a key stream in time")

// keyStreamUse says what a key stream carries.
type keyStreamUse uint8

const (
	leaderReads keyStreamUse = iota
	nearestReads
	leaderLists      // on a stream that is not moved to a shorter path, because its snapshots would be lost
	lockWaits        // likewise, because its waiters would lose their places
	leaseCalls       // apart from reads, so that a renewal never waits behind large values or a quota
	reservationCalls // likewise, because they may wait for seconds
)

type keyStreamID struct {
	partition protocol.Partition
	use       keyStreamUse
}

// keyStream multiplexes requests to one partition. The first call opens a stream, and every new stream resends the
// unanswered requests. A refusal of the whole stream fails the calls that are waiting, and the next call tries again.
type keyStream struct {
	keyStreamID
	b     *Bucket
	slots chan struct{} // holds one token for each call
	long  chan struct{} // likewise, for the calls with long keys
	wake  chan struct{} // for the writer; holds one

	mu      sync.Mutex // guards the following
	calls   map[uint64]*keyCall
	unsent  []*keyCall // the calls that the current stream has not carried, oldest first
	lastID  uint64
	running bool
	stale   bool      // the last response came from a stale replica
	lastErr error     // why no response arrives at the moment
	heard   time.Time // when the last response arrived, or the broker began to owe one
	unwatch func()    // nil while the broker owes nothing
}

// keyCall is a request that awaits its response. Whoever removes it from keyStream.calls sets the result.
type keyCall struct {
	req  wire.KeyRequest
	resp wire.KeyResponse
	err  error
	done chan struct{}
	made time.Time // set only if the request has an age
}

// request returns the request for sending now. A new stream repeats it later, and brokers order requests by their ages.
func (c *keyCall) request() *wire.KeyRequest {
	if c.req.Reservation == nil {
		return &c.req
	}
	req, aged := c.req, *c.req.Reservation
	aged.AgeMillis = ageMillis(time.Duration(aged.AgeMillis)*time.Millisecond + time.Since(c.made))
	req.Reservation = &aged
	return &req
}

func ageMillis(age time.Duration) uint32 { return uint32(min(age.Milliseconds(), math.MaxUint32)) }

func (b *Bucket) keyStream(p protocol.Partition, use keyStreamUse) *keyStream {
	b.mu.Lock()
	defer b.mu.Unlock()
	id := keyStreamID{p, use}
	s := b.streams[id]
	if s == nil {
		s = &keyStream{
			keyStreamID: id, b: b, slots: make(chan struct{}, maxKeyCalls), long: make(chan struct{}, maxLongKeyCalls),
			wake: make(chan struct{}, 1), calls: make(map[uint64]*keyCall),
		}
		if use == reservationCalls || use == lockWaits {
			s.slots = make(chan struct{}, maxReservationCalls)
		}
		b.streams[id] = s
	}
	return s
}

// call sends a request and waits for the response. It retries transient failures until ctx is done.
//
// A request that is refused as overloaded, such as a grant beyond the client's quota, waits without a slot while the
// stream continues. Ending the stream would discard the answers to other grants and to renewals, again and again.
func (s *keyStream) call(ctx context.Context, req wire.KeyRequest) (*wire.KeyResponse, error) {
	for pause := minOverloadPause; ; pause = min(2*pause, maxOverloadPause) {
		resp, err := s.attempt(ctx, req)
		if resp == nil || resp.Code != protocol.CodeOverloaded {
			return resp, err
		}
		if !wait.For(ctx, pause/2+rand.N(pause/2)) {
			return nil, fmt.Errorf("%w (%w)", contextErr(ctx), err)
		}
	}
}

// attempt is call without the retries of an overloaded request.
func (s *keyStream) attempt(ctx context.Context, req wire.KeyRequest) (*wire.KeyResponse, error) {
	if ctx.Err() != nil {
		return nil, contextErr(ctx)
	}
	c := &keyCall{req: req, done: make(chan struct{})}
	if req.Reservation != nil {
		c.made = time.Now()
	}
	if len(req.Key)+len(req.From)+reservationBytes(req.Reservation) > longKeyBytes {
		if !putToken(ctx, s.long) {
			return nil, s.abandon(c, contextErr(ctx))
		}
		defer func() { <-s.long }()
	}
	if !putToken(ctx, s.slots) {
		return nil, s.abandon(c, contextErr(ctx))
	}
	defer func() { <-s.slots }()
	if err := s.add(c); err != nil {
		return nil, err
	}
	select {
	case <-c.done:
		return &c.resp, c.err
	case <-ctx.Done():
		return nil, s.abandon(c, contextErr(ctx))
	}
}

// putToken waits for room in a semaphore, and returns false if ctx ends first.
func putToken(ctx context.Context, semaphore chan<- struct{}) bool {
	select {
	case semaphore <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *keyStream) add(c *keyCall) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.running && !s.b.spawn(s.run) {
		return ErrClosed
	}
	s.running = true
	s.lastID++
	c.req.ID = s.lastID
	s.calls[c.req.ID] = c
	s.unsent = append(s.unsent, c)
	if len(s.unsent) == 1 {
		wait.Signal(s.wake)
	}
	return nil
}

// abandon forgets a call, and returns cause together with what delayed the call.
func (s *keyStream) abandon(c *keyCall, cause error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.calls, c.req.ID)
	s.unsent = slices.DeleteFunc(s.unsent, func(other *keyCall) bool { return other == c })
	if s.lastErr == nil {
		return cause
	}
	return fmt.Errorf("%w (%w)", cause, s.lastErr)
}

func (s *keyStream) setLastErr(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastErr = err
}

// run keeps a stream open until the bucket is closed or the stream is refused for good.
func (s *keyStream) run() {
	b, role := s.b, protocol.RoleConsume
	if s.use == leaseCalls {
		role = protocol.RolePublish
	}
	err := b.c.cluster.Run(b.ctx, cluster.Follow{
		Partition: protocol.TopicPartition{Topic: b.topicID, Partition: s.partition},
		May:       &wire.ExplainAccess{Role: role, Topic: b.name},
		Nearest:   s.use == nearestReads,
		Stay:      s.use == leaderLists || s.use == lockWaits,
		Hold:      s.awaitCall,
		OnWait:    s.setLastErr,
		OnRetry: func(attempt int, err error) {
			s.setLastErr(err)
			b.c.retried(RetryEvent{What: "keys", Topic: b.name, Partition: s.partition, Attempt: attempt, Err: err})
		},
	}, s.session)
	if b.ctx.Err() != nil {
		err = ErrClosed
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.calls {
		c.err = b.c.closedOr(err)
		close(c.done)
	}
	clear(s.calls)
	s.unsent, s.running, s.lastErr = nil, false, nil
}

// awaitCall delays the next stream until there is a request for it.
func (s *keyStream) awaitCall(ctx context.Context) {
	for ctx.Err() == nil {
		s.mu.Lock()
		idle := len(s.calls) == 0
		s.mu.Unlock()
		if !idle {
			return
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
	}
}

// session is one stream. The unanswered requests go out with its first frame, which saves a round trip.
func (s *keyStream) session(ctx context.Context, cn *conn.Conn, leader cluster.Leader) (bool, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	st, err := cn.OpenStream(ctx)
	if err != nil {
		return false, err
	}
	defer context.AfterFunc(ctx, st.Abort)()
	s.mu.Lock()
	s.unsent = s.unsent[:0]
	for _, id := range slices.Sorted(maps.Keys(s.calls)) {
		s.unsent = append(s.unsent, s.calls[id])
	}
	s.mu.Unlock()
	var answered bool
	var reader sync.WaitGroup
	reader.Go(func() { cancel(s.readResponses(st, leader.Stale, &answered)) })
	cancel(s.writeRequests(ctx, cn, st, leader))
	st.Abort()
	reader.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopWatching()
	return answered, context.Cause(ctx)
}

// writeRequests sends all waiting requests with one write, until the stream ends.
func (s *keyStream) writeRequests(ctx context.Context, cn *conn.Conn, st *conn.Stream, leader cluster.Leader) error {
	tp := protocol.TopicPartition{Topic: s.b.topicID, Partition: s.partition}
	out := wire.AppendFrame(nil, protocol.KindKeyOpen, &wire.KeyOpen{
		Topic: tp.Topic, Partition: tp.Partition, AnyReplica: leader.AnyReplica, Current: leader.Current,
	})
	check := time.NewTicker(ackTimeout / 4)
	defer check.Stop()
	for {
		out = s.gather(out, cn)
		if len(out) > 0 {
			if err := st.Write(out); err != nil {
				return writeFailure(ctx, err)
			}
			s.b.c.cluster.Used(cn, tp, leader, 1, len(out))
			out = out[:0]
		}
		select {
		case <-s.wake:
			runtime.Gosched() // Go runs this goroutine before the other callers that one response has released.
		case <-check.C:
			if s.overdue() {
				return errKeyTimeout
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// gather appends the unsent requests to out, and has the connection pinged until they are answered.
func (s *keyStream) gather(out []byte, cn *conn.Conn) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.unsent {
		out = wire.AppendFrame(out, protocol.KindKeyRequest, c.request())
	}
	if len(s.unsent) > 0 && s.unwatch == nil {
		s.unwatch, s.heard = cn.Watch(), time.Now()
	}
	clear(s.unsent)
	s.unsent = s.unsent[:0]
	return out
}

// overdue reports whether the broker has owed responses, and sent none, for ackTimeout.
func (s *keyStream) overdue() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unwatch != nil && time.Since(s.heard) >= ackTimeout
}

// stopWatching is called with mu held.
func (s *keyStream) stopWatching() {
	if s.unwatch != nil {
		s.unwatch()
		s.unwatch = nil
	}
}

// readResponses completes calls until the stream ends. A transient failure of one request ends the stream too, so that
// cluster.Run finds the right broker and paces the retries. The exception is an overloaded request; see call.
func (s *keyStream) readResponses(st *conn.Stream, stale bool, answered *bool) error {
	if _, err := st.Expect(protocol.KindKeyOpenOK); err != nil {
		return err
	}
	var resp wire.KeyResponse
	for {
		body, err := st.Expect(protocol.KindKeyResponse)
		if err != nil {
			return err
		}
		if err := resp.Decode(body); err != nil {
			return err
		}
		if resp.Code != 0 {
			err = &protocol.Error{Code: resp.Code, Message: resp.Message}
			if resp.Code.Retryable() && resp.Code != protocol.CodeOverloaded {
				return err
			}
		}
		s.complete(&resp, stale, err)
		*answered = true
	}
}

func (s *keyStream) complete(resp *wire.KeyResponse, stale bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.calls[resp.ID]; c != nil {
		delete(s.calls, resp.ID)
		c.resp, c.err = *resp, err
		close(c.done)
	}
	s.lastErr, s.heard, s.stale = nil, time.Now(), stale
	if len(s.calls) == 0 {
		s.stopWatching()
	}
}

// Stale reports whether the latest [Nearest] read of any partition was answered by a replica that may be more than 5
// seconds behind its leader. That happens only if the client can reach no other, for example while there is no
// majority.
func (b *Bucket) Stale() bool {
	b.mu.Lock()
	streams := slices.Collect(maps.Values(b.streams))
	b.mu.Unlock()
	return slices.ContainsFunc(streams, func(s *keyStream) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.stale
	})
}
