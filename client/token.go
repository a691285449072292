package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// TokenFunc returns a token and the time at which it expires. With the zero time, the function is called again for each new
// connection, at most once a second. Calls never overlap, and ctx ends after ten seconds.
type TokenFunc func(ctx context.Context) (token []byte, expires time.Time, err error)

// WithTokenFunc gets tokens from a function, such as one that asks an identity provider. The client keeps a token for four
// fifths of its lifetime, and asks sooner if the brokers refuse it. Connect fails if the first call does. After a later failure
// the client logs the error, presents the previous token and calls the function again.
func WithTokenFunc(f TokenFunc) Option {
	return func(c *config) { c.token, c.tokenFile, c.tokenFunc = nil, "", f }
}

const (
	tokenTimeout = 10 * time.Second
	// tokenInterval is the shortest time between two calls, and tokenRefusedInterval that between two calls caused by refusals.
	tokenInterval        = time.Second
	tokenRefusedInterval = 10 * time.Second
	// tokenWait is how long a connection waits for a new token while the previous one is valid.
	tokenWait = time.Second
)

// tokenCache keeps the result of a TokenFunc, so that all connections of a client share one token.
type tokenCache struct {
	fetch TokenFunc
	log   *slog.Logger

	mu       sync.Mutex // guards the following
	token    []byte
	expires  time.Time
	called   time.Time     // when the last call returned
	due      time.Time     // when the next call may begin
	running  chan struct{} // closed when the current call returns; nil if there is none
	err      error         // of the last call
	replaced uint64        // how often the token has changed
}

// first gets the first token.
func (t *tokenCache) first(ctx context.Context) error {
	t.current(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.token != nil:
		return nil
	case t.err != nil:
		return fmt.Errorf("get a token: %w", t.err)
	}
	return fmt.Errorf("get a token: %w", context.Cause(ctx))
}

// current returns the token for a new connection. A slow provider delays it only once the previous token has expired.
func (t *tokenCache) current(ctx context.Context) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running == nil && !time.Now().Before(t.due) {
		t.running = make(chan struct{})
		go t.refresh(context.WithoutCancel(ctx)) // other connections may wait for the same call
	}
	if running := t.running; running != nil {
		var giveUp <-chan time.Time
		if time.Until(t.expires) > tokenWait {
			giveUp = time.After(tokenWait)
		}
		t.mu.Unlock()
		select {
		case <-running:
		case <-giveUp:
		case <-ctx.Done():
		}
		t.mu.Lock()
	}
	return t.token
}

// refused records that the brokers have refused the token, and returns how often it has changed. It never waits.
func (t *tokenCache) refused() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if soon := t.called.Add(tokenRefusedInterval); soon.Before(t.due) {
		t.due = soon
	}
	return t.replaced
}

func (t *tokenCache) refresh(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	token, expires, err := t.fetch(ctx)
	if err == nil && len(token) == 0 {
		err = errors.New("the token is empty")
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.running)
	t.running, t.called = nil, time.Now()
	t.due = t.called.Add(tokenInterval)
	if err != nil && t.err == nil && t.token != nil {
		t.log.Warn("cannot get a new token; keeping the previous one", "error", err)
	}
	if t.err = err; err != nil {
		return
	}
	if !bytes.Equal(token, t.token) {
		t.replaced++
	}
	t.token, t.expires = bytes.Clone(token), expires
	t.due = t.called.Add(max(tokenInterval, expires.Sub(t.called)/5*4))
}
