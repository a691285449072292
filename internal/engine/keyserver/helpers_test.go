package keyserver

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

var errNoMajority = protocol.Errorf(protocol.CodeNotLeader, "no majority")

// world is a manager and the compacted partition that it leads.
type world struct {
	*consumetest.Partition
	t *testing.T
	m *Manager

	rounds, views, proposals atomic.Int32
	sequence                 protocol.Sequence

	mu        sync.Mutex
	readIndex func(context.Context) error                           // nil succeeds at once
	propose   func(o state.Op, done func(state.Result, error)) bool // reports whether it has taken over the proposal
}

// simulate runs a test in simulated time.
func simulate(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Partition: consumetest.NewCompacted(keyindex.Config{MaxLeases: protocol.MaxLeases}), t: t, m: New(Config{})}
		t.Cleanup(w.m.Close)
		test(t, w)
	})
}

func (w *world) onReadIndex(f func(context.Context) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.readIndex = f
}

func (w *world) onPropose(f func(state.Op, func(state.Result, error)) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.propose = f
}

// gateReadIndex makes each ReadIndex wait for its outcome on the returned channel.
func (w *world) gateReadIndex() chan<- error {
	gate := make(chan error)
	w.onReadIndex(func(ctx context.Context) error {
		select {
		case err := <-gate:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	return gate
}

func (w *world) ReadIndex(ctx context.Context) error {
	w.rounds.Add(1)
	w.mu.Lock()
	f := w.readIndex
	w.mu.Unlock()
	if f == nil {
		return nil
	}
	return f(ctx)
}

func (w *world) ProposeIn(lost <-chan struct{}, o state.Op, patient bool, done func(state.Result, error)) {
	w.proposals.Add(1)
	w.mu.Lock()
	f := w.propose
	w.mu.Unlock()
	if f == nil || !f(o, done) {
		w.Partition.ProposeIn(lost, o, patient, done)
	}
}

func (w *world) ViewKeys(f func(*keyindex.View) error) error {
	w.views.Add(1)
	return w.Partition.ViewKeys(f)
}

func (w *world) write(records ...batch.Record) {
	b := batch.NewBuilder(batch.None)
	for _, r := range records {
		require.NoError(w.t, b.Add(r))
	}
	raw, err := b.Build(nil, 0, 0, w.sequence)
	require.NoError(w.t, err)
	_, _, err = w.Put(raw)
	require.NoError(w.t, err)
	w.sequence += protocol.Sequence(len(records))
}

func (w *world) put(key, value string, o attr.KeyOptions) {
	w.write(batch.Record{Key: []byte(key), Value: []byte(value), Headers: o.Set(nil)})
}

// commit applies an operation as an earlier leader would have.
func (w *world) commit(o state.Op) {
	_, err := w.Do(w.t.Context(), o)
	require.NoError(w.t, err)
}

// summary waits until nothing more happens at this moment.
func (w *world) summary() (s keyindex.Summary) {
	synctest.Wait()
	require.NoError(w.t, w.Partition.ViewKeys(func(v *keyindex.View) error {
		s = v.Summary
		return nil
	}))
	return s
}

// requireExpiry requires that the number of leases drops by one after exactly d.
func (w *world) requireExpiry(d time.Duration) {
	w.t.Helper()
	before := w.summary().Leases
	time.Sleep(d - time.Millisecond)
	require.Equal(w.t, before, w.summary().Leases, "the lease expired early")
	time.Sleep(time.Millisecond)
	require.Equal(w.t, before-1, w.summary().Leases, "the lease did not expire")
}

// client is the listener's side of a stream.
type client struct {
	*Stream
	t *testing.T

	mu        sync.Mutex
	responses []wire.KeyResponse
	ended     error
}

// openStalled opens a stream whose responses nobody takes until serve is called.
func (w *world) openStalled(o wire.KeyOpen, c Client) *client {
	s, _, err := w.m.Open(w.t.Context(), w, &o, c)
	require.NoError(w.t, err)
	return &client{Stream: s, t: w.t}
}

func (w *world) open(c Client) *client { return w.openStalled(wire.KeyOpen{}, c).serve() }

func (c *client) serve() *client {
	go func() {
		var err error
		for err == nil {
			if err = c.Wait(c.t.Context()); err == nil {
				err = c.Fill(c)
			}
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.ended = err
	}()
	return c
}

func (c *client) KeyResponse(m *wire.KeyResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := *m
	r.Entries = slices.Clone(m.Entries)
	c.responses = append(c.responses, r)
}

func (c *client) send(r wire.KeyRequest) { require.NoError(c.t, c.Request(c.t.Context(), &r)) }

// received returns the responses that have arrived since the last call, without letting time pass.
func (c *client) received() []wire.KeyResponse {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.responses
	c.responses = nil
	return all
}

func (c *client) endedWith() error {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ended
}

// call requires an immediate response.
func (c *client) call(r wire.KeyRequest) wire.KeyResponse {
	c.t.Helper()
	c.send(r)
	all := c.received()
	require.Len(c.t, all, 1)
	return all[0]
}

func getOf(key string) wire.KeyRequest { return wire.KeyRequest{Op: wire.KeyGet, Key: []byte(key)} }

func grantOf(id protocol.LeaseID, ttl time.Duration) wire.KeyRequest {
	return wire.KeyRequest{Op: wire.LeaseGrant, Lease: id, TTLMillis: uint32(ttl.Milliseconds())}
}

func renewalOf(id protocol.LeaseID) wire.KeyRequest {
	return wire.KeyRequest{Op: wire.LeaseRenew, Lease: id}
}

func revocationOf(id protocol.LeaseID) wire.KeyRequest {
	return wire.KeyRequest{Op: wire.LeaseRevoke, Lease: id}
}
