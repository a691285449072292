package queue

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// fullPublisher is a Publisher whose topic "receipts" is full until room is set.
type fullPublisher struct {
	*fakePublisher
	refusal error
	room    *atomic.Bool
}

func (p fullPublisher) Publish(ctx context.Context, to protocol.TopicPartition, b []byte) (protocol.Offset, error) {
	if full, _ := p.Find("receipts", 0); to == full && !p.room.Load() {
		return 0, p.refusal
	}
	return p.fakePublisher.Publish(ctx, to, b)
}

func TestFullTopicBlocksNoOtherOutbox(t *testing.T) {
	for _, refusal := range []error{errors.Join(state.ErrFull, state.ErrEarlierAttempt), state.ErrFull} {
		synctest.Test(t, func(t *testing.T) {
			p := &fakePublisher{topics: map[string]*consumetest.Partition{"dead": consumetest.New(), "receipts": consumetest.New()}}
			var room atomic.Bool
			c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = fullPublisher{p, refusal, &room} })
			c.publish(0, text("", "a", attr.ReceiptTo, "receipts"), text("", "b"))
			w := c.worker(2, &wire.Policy{DeadLetterTo: "dead"})
			jobs := w.next(2)
			w.settle(wire.VerdictAck, wire.NoMillis, "", jobs[0])
			time.Sleep(5 * publishBackoff)
			w.settle(wire.VerdictReject, wire.NoMillis, "", jobs[1])
			time.Sleep(5 * publishBackoff)
			require.Len(t, p.records(t, "dead"), 1)
			c.elect()
			room.Store(true)
			time.Sleep(5 * publishBackoff)
			require.Len(t, p.records(t, "dead"), 1)
			require.Len(t, p.records(t, "receipts"), 1)
			c.m.Close()
		})
	}
}
