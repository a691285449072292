package transport

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/internal/pathmtu"
	"github.com/trunkline/trunkline/protocol"
)

// blackHoleWatcher closes QUIC connections whose path no longer carries the broker's large packets. Clients of every
// release then reconnect, and the new connection discovers the path's MTU.
type blackHoleWatcher struct {
	log      *slog.Logger
	logLimit rate.Sometimes // A change of route can affect thousands of clients at once.

	mu        sync.Mutex
	detectors map[*pathmtu.Detector]struct{} // guarded by mu
}

func newBlackHoleWatcher(log *slog.Logger) *blackHoleWatcher {
	return &blackHoleWatcher{log: log, logLimit: rate.Sometimes{Interval: tellRefusals}, detectors: map[*pathmtu.Detector]struct{}{}}
}

// add watches c until it ends.
func (w *blackHoleWatcher) add(c *quic.Conn) {
	d := &pathmtu.Detector{Stats: c.ConnectionStats, Done: c.Context().Done(), OnBlackHole: func() {
		w.logLimit.Do(func() {
			w.log.Warn("closing a client's connection", "err", pathmtu.ErrBlackHole, "remote", c.RemoteAddr())
		})
		_ = c.CloseWithError(quic.ApplicationErrorCode(protocol.CodeHeartbeatLost), pathmtu.ErrBlackHole.Error())
	}}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.detectors[d] = struct{}{}
	context.AfterFunc(c.Context(), func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.detectors, d)
	})
}

// run checks all connections until stop is closed. It uses one ticker, because a timer for each connection would keep
// an idle broker awake.
func (w *blackHoleWatcher) run(stop <-chan struct{}) {
	ticker := time.NewTicker(pathmtu.CheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-stop:
			return
		case <-ticker.C:
		}
		w.mu.Lock()
		for d := range w.detectors {
			d.Check()
		}
		w.mu.Unlock()
	}
}
