package queue

import (
	"context"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/internal/wait"
)

// Permit allows one batch to be written on behalf of an identity. The zero value sets no limits.
type Permit struct {
	Bytes, Records int // largest batch that suits the quota; 0: any
	// Charge counts a write against the quota and returns how long the writer must pause. It may be nil.
	Charge func(bytes, records int) time.Duration
}

// splitForward splits the stored text of a forward, TOPIC[/PARTITION[/IDENTITY]].
func splitForward(text string) (to, identity string) {
	if parts := strings.SplitN(text, "/", 3); len(parts) == 3 {
		return parts[0] + "/" + parts[1], parts[2]
	}
	return text, ""
}

// principal returns on whose behalf a message is written, "" if that is not recorded.
func principal(kind state.Letters, e *ending) (identity string) {
	switch kind {
	case state.Forward:
		_, identity = splitForward(e.reason)
	case state.DeadLetter:
		identity = e.author
	}
	return identity
}

// permits holds the permit of each identity in a batch.
type permits map[string]Permit

// authorize returns the first messages that may be written to a topic now, and a limit for their batch. It stops at the first that is
// refused, which keeps the order.
func (q *queue) authorize(kind state.Letters, topic string, of []ending) (_ []ending, all permits, maxBytes int, _ error) {
	all, maxBytes = permits{}, min(maxLetterBytes, q.m.cfg.MaxBatchBytes)
	for n := 0; n < len(of) && q.m.cfg.Authorize != nil; n++ {
		identity := principal(kind, &of[n])
		if _, known := all[identity]; known {
			continue
		}
		p, err := q.m.cfg.Authorize(identity, topic)
		if err != nil && n == 0 {
			return nil, nil, 0, err
		}
		if err != nil {
			return of[:n], all, maxBytes, nil
		}
		if all[identity] = p; p.Records > 0 {
			of = of[:min(len(of), n+p.Records)]
		}
		if p.Bytes > 0 {
			maxBytes = min(maxBytes, p.Bytes)
		}
	}
	return of, all, maxBytes, nil
}

// charge counts a batch against the quotas, its bytes in equal shares, and waits until they allow it. It reports false if ctx ends first.
func (all permits) charge(ctx context.Context, kind state.Letters, of []ending, bytes int) bool {
	records := map[string]int{}
	for n := range of {
		records[principal(kind, &of[n])]++
	}
	var pause time.Duration
	for identity, n := range records {
		if charge := all[identity].Charge; charge != nil {
			pause = max(pause, charge(bytes*n/len(of), n))
		}
	}
	return pause == 0 || wait.For(ctx, pause)
}
