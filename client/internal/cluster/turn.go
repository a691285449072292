package cluster

import (
	"context"
	"runtime"
	"time"
)

// nap is the least time between two turns.
const nap = time.Millisecond

// turns has an element for each client of this process that has just begun to connect.
var turns = make(chan struct{}, runtime.GOMAXPROCS(0))

// awaitTurn returns when a client may begin to connect, which is at once unless many of this process want to.
//
// Begun together, the handshakes of a thousand clients would each take as long as all of them: QUIC would repeat their packets, other brokers would
// be tried beside, and all would hold their memory at once. So the next ones begin when the process has done what was to do for those before. A
// turn never waits for the network: a broker that is far or dead holds nobody up.
func awaitTurn(ctx context.Context) {
	select {
	case turns <- struct{}{}:
	case <-ctx.Done():
		return
	}
	time.AfterFunc(nap, func() {
		runtime.Gosched()
		<-turns
	})
}
