package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// strictTTL is how long an answer is used, and so how long a client takes to notice that strict mode was switched.
	strictTTL = 10 * time.Second
	// strictTimeout bounds how long the question delays a record.
	strictTimeout = 5 * time.Second
)

// strictMode caches whether the cluster is in strict mode. The zero value is ready, and safe for concurrent use.
type strictMode struct{ last atomic.Pointer[strictAnswer] }

type strictAnswer struct {
	on bool
	at time.Time
}

// on asks a broker unless a recent answer is known. Without a reply the last answer holds, which at first is no.
func (s *strictMode) on(ctx context.Context, c *Client) bool {
	last := s.last.Load()
	if last != nil && time.Since(last.at) < strictTTL {
		return last.on
	}
	asking, cancel := context.WithTimeout(ctx, strictTimeout)
	defer cancel()
	on := last != nil && last.on
	if list, err := c.Admin().identities(asking, &wire.Access{Identity: "$"}); err == nil { // no identity has this name, so none is listed
		on = list.Strict
	} else if ctx.Err() != nil {
		return on
	}
	s.last.Store(&strictAnswer{on: on, at: time.Now()})
	return on
}
