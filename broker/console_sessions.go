package broker

import (
	"context"
	"time"
)

// BeginConsoleSession stores a login to Config.Console in the metadata, where all brokers find it. The session ends when it was not used
// for idle, and after lifetime in any case. data is written to the brokers' disks, so the caller must encrypt it. The call fails below
// level 8, and while the metadata has no leader.
func (b *Broker) BeginConsoleSession(ctx context.Context, id [32]byte, identity string, data []byte, idle, lifetime time.Duration) error {
	return b.meta.BeginSession(ctx, id, identity, data, idle, lifetime)
}

// UseConsoleSession returns the data of a session, which the caller must not change, and restarts its idle timeout.
func (b *Broker) UseConsoleSession(ctx context.Context, id [32]byte, idle time.Duration) ([]byte, bool) {
	return b.meta.UseSession(ctx, id, idle)
}

// EndConsoleSession ends a session on all brokers.
func (b *Broker) EndConsoleSession(ctx context.Context, id [32]byte) error {
	return b.meta.EndSession(ctx, id)
}
