package raftnode

import (
	"context"
	"errors"
	"reflect"
	"sync"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"
	circuit "github.com/lni/goutils/netutil/rubyist/circuitbreaker"
)

// breakers keeps Dragonboat's circuit breakers from tripping. There is one for each broker, for messages and snapshots alike: one
// snapshot stream that fails, for whatever reason, would have all messages to that broker dropped for up to 1.5 s, heartbeats and
// votes of every shard among them. Messages need no breaker, for they never fail (raftnet), and a snapshot that failed
// is tried again only after ten ticks.
type breakers struct {
	mu sync.Mutex
	of interface {
		GetCircuitBreaker(target string) *circuit.Breaker
	} // Dragonboat's transport; set before any shard starts
	held map[string]bool // targets whose breaker never trips; guarded by mu
}

// watch finds the breakers of a NodeHost, which has no method for that.
func (b *breakers) watch(nh *dragonboat.NodeHost) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if f := reflect.ValueOf(nh).Elem().FieldByName("transport"); f.IsValid() {
		b.of, _ = reflect.NewAt(f.Type(), f.Addr().UnsafePointer()).Elem().Interface().(interface {
			GetCircuitBreaker(target string) *circuit.Breaker
		})
	}
	if b.of == nil {
		return errors.New("this version of Dragonboat keeps its circuit breakers elsewhere")
	}
	b.held = map[string]bool{}
	return nil
}

// hold has the breaker of a target never trip. Whoever reads ShouldTrip has dialled for a snapshot before, and so been here.
func (b *breakers) hold(target string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.of != nil && !b.held[target] {
		b.of.GetCircuitBreaker(target).ShouldTrip = nil
		b.held[target] = true
	}
}

// breakerTransport holds the breaker of every broker that a snapshot is sent to.
type breakerTransport struct {
	raftio.ITransport
	breakers *breakers
}

// GetSnapshotConnection implements raftio.ITransport.
func (t breakerTransport) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	t.breakers.hold(target)
	return t.ITransport.GetSnapshotConnection(ctx, target)
}
