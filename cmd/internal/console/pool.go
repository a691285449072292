package console

import (
	"context"
	"crypto/sha256"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// maxSeats bounds the clients that are open at once.
	maxSeats = 100
	// maxLogins bounds the tokens that are tried at once, and wrongDelay is how long the answer to a wrong one takes: together they bound
	// how many somebody can guess.
	maxLogins  = 4
	wrongDelay = time.Second
	// idleLimit is how long a client stays open that nobody uses, sweepEvery how often that is looked at.
	idleLimit  = time.Minute
	sweepEvery = 15 * time.Second
	// connectLimit bounds how long somebody waits to be let in.
	connectLimit = 10 * time.Second
)

// proof is the SHA-256 of a secret: the secret itself is no key of a map.
type proof [sha256.Size]byte

// seat is the client of everybody who has shown the same token.
type seat struct {
	proof  proof
	ready  chan struct{} // closed when client or err is there
	client *client.Client
	err    error
	memory memory
	survey survey
	alarms alarms

	refused chan struct{} // closed when a broker does not take the token any more
	once    sync.Once     // guards the closing of refused
	vacate  func()        // ends the seat once nobody uses it

	users int       // requests that are being served; guarded by seats.mu
	idle  time.Time // since when users is 0; guarded by seats.mu
}

// seats are the clients that are open.
type seats struct {
	connect func(context.Context, string, ...client.Option) (*client.Client, error)
	logins  chan struct{}

	mu     sync.Mutex
	open   map[proof]*seat
	sweep  *time.Timer // while open is not empty
	closed bool
	ending sync.WaitGroup
}

var errCrowded = &outsider{http.StatusTooManyRequests, "overloaded", "too many console sessions or login attempts: try again in a moment"}

// enter returns the seat of a token, which the caller must leave.
func (s *seats) enter(ctx context.Context, token string) (*seat, error) {
	key := proof(sha256.Sum256([]byte(token)))
	s.mu.Lock()
	st := s.open[key]
	if st == nil {
		if s.closed || len(s.open) >= maxSeats && !s.makeRoom() {
			s.mu.Unlock()
			return nil, errCrowded
		}
		st = &seat{proof: key, ready: make(chan struct{}), refused: make(chan struct{}), alarms: alarms{lock: make(chan struct{}, 1)}}
		st.survey.lag, st.survey.room = st.subscriptions, make(chan struct{}, surveying)
		st.vacate = func() { s.forget(st) }
		s.open[key] = st
		if s.sweep == nil {
			s.sweep = time.AfterFunc(sweepEvery, s.clear)
		}
		s.ending.Go(func() { s.fill(st, token) })
	}
	st.users++
	s.mu.Unlock()
	select {
	case <-st.ready:
	case <-ctx.Done():
		s.leave(st)
		return nil, ctx.Err()
	}
	if st.err != nil {
		s.forget(st)
		s.leave(st)
		return nil, st.err
	}
	return st, nil
}

// makeRoom ends the seat that was idle for longest, and reports whether there was one. The caller holds mu.
func (s *seats) makeRoom() bool {
	var last *seat
	for _, st := range s.open {
		if st.users == 0 && (last == nil || st.idle.Before(last.idle)) {
			last = st
		}
	}
	if last != nil {
		delete(s.open, last.proof)
		s.end(last)
	}
	return last != nil
}

// fill connects, for all who wait for it.
func (s *seats) fill(st *seat, token string) {
	defer close(st.ready)
	select {
	case s.logins <- struct{}{}:
		defer func() { <-s.logins }()
	case <-time.After(wrongDelay):
		st.err = errCrowded
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), connectLimit)
	defer cancel()
	if st.client, st.err = s.connect(ctx, token, client.WithHooks(st)); st.err == nil {
		if _, st.err = st.who(ctx); st.err != nil {
			_ = st.client.Close(ctx)
		}
	}
	if st.err != nil && st.isRefused() {
		st.err = errRefused
	}
	if errors.Is(st.err, client.ErrUnauthorized) && token != "" {
		time.Sleep(wrongDelay)
	}
}

// errRefused is client.ErrUnauthorized for errors that say it in words alone.
var errRefused = protocol.Errorf(protocol.CodeUnauthorized, "the cluster does not accept this token")

// OnDialFailed implements client.HookDialFailed. A client goes on trying, since its token may be replaced; this one's never is.
func (st *seat) OnDialFailed(_ string, err error) {
	if errors.Is(err, client.ErrUnauthorized) {
		st.once.Do(func() { close(st.refused); st.vacate() })
	}
}

func (st *seat) isRefused() bool {
	select {
	case <-st.refused:
		return true
	default:
		return false
	}
}

// until returns a context that ends when the token is refused.
func (st *seat) until(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		select {
		case <-st.refused:
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// who asks the cluster who has the seat: rights change while it is used.
func (st *seat) who(ctx context.Context) (client.AccessAnswer, error) {
	return shared(ctx, &st.memory, "who", func(ctx context.Context) (client.AccessAnswer, error) {
		ctx, cancel := st.until(ctx)
		defer cancel()
		who, err := st.client.Admin().ExplainAccess(ctx, "", client.Rule{Role: protocol.RoleAdminister})
		switch {
		case errors.Is(err, client.ErrUnsupported): // a release that has no identities
			return client.AccessAnswer{Allowed: true}, nil
		case err != nil && st.isRefused():
			return client.AccessAnswer{}, errRefused
		case err != nil:
			return client.AccessAnswer{}, err
		}
		return *who, nil
	})
}

// leave ends the use of a seat.
func (s *seats) leave(st *seat) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st.users--; st.users > 0 {
		return
	}
	st.idle = time.Now()
	if s.open[st.proof] != st {
		s.end(st)
	}
}

// forget has the next one with this token connect again.
func (s *seats) forget(st *seat) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[st.proof] != st {
		return
	}
	delete(s.open, st.proof)
	if st.users == 0 {
		s.end(st)
	}
}

// end closes the client of a seat that nobody uses and nobody can find any more. The caller holds mu.
func (s *seats) end(st *seat) {
	s.ending.Go(func() {
		if <-st.ready; st.err != nil { // nobody may have waited for it
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), closeLimit)
		defer cancel()
		_ = st.client.Close(ctx)
	})
}

// clear ends what was idle for too long.
func (s *seats) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, st := range s.open {
		if st.users == 0 && time.Since(st.idle) >= idleLimit {
			delete(s.open, key)
			s.end(st)
		}
	}
	if s.sweep = nil; len(s.open) > 0 && !s.closed {
		s.sweep = time.AfterFunc(sweepEvery, s.clear)
	}
}

func (s *seats) close(ctx context.Context) error {
	s.mu.Lock()
	s.closed = true
	if s.sweep != nil {
		s.sweep.Stop()
	}
	for key, st := range s.open {
		delete(s.open, key)
		if st.users == 0 {
			s.end(st)
		}
	}
	s.mu.Unlock()
	done := make(chan struct{})
	go func() { defer close(done); s.ending.Wait() }()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
