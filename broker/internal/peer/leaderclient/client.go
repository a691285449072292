package leaderclient

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/peer/relay"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// Config says what a client works with.
type Config struct {
	routing.Cluster
	// Relay connects to other brokers. It must be closed after the client.
	Relay         *relay.Relay
	Version       string       // of the broker's software
	MaxBatchBytes int          // as clients are told; default protocol.DefaultMaxBatchBytes
	Memory        *budget.Pool // bounds the bytes in flight; nil: only each partition is bounded

	Log *slog.Logger // nil: none
}

// Client appends to partitions of the whole cluster. Its methods may be called from any goroutine. It must be closed.
type Client struct {
	cfg     Config
	leaders *routing.LeaderWatcher
	limiter *limiter
	streams *streamPool

	lastWarning atomic.Pointer[time.Time] // when a line was logged about a slow call

	ctx    context.Context // ends with Close
	cancel context.CancelCauseFunc

	mu     sync.Mutex
	closed bool           // guarded by mu
	wg     sync.WaitGroup // calls, and the goroutine that follows the leaders
}

// ErrClosed is the cause when a call ended because the client was closed.
var ErrClosed = errors.New("leaderclient: closed")

// New returns a client that connects to other brokers when it must.
func New(cfg Config) *Client {
	cfg.MaxBatchBytes = cmp.Or(cfg.MaxBatchBytes, protocol.DefaultMaxBatchBytes)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	c := &Client{cfg: cfg, leaders: routing.NewLeaderWatcher(cfg.Leaders), limiter: newLimiter(cfg.Memory), streams: newStreamPool(&cfg)}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.wg.Go(func() { c.leaders.Run(c.ctx) })
	return c
}

// Close ends all calls and streams, and waits for them. It is idempotent.
func (c *Client) Close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.cancel(ErrClosed)
	c.wg.Wait()
	c.streams.close()
}

// begin lets a call use the client until the returned function is called. Its context ends with the client, too.
func (c *Client) begin(ctx context.Context) (context.Context, func(), error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, nil, ErrClosed
	}
	c.wg.Add(1)
	ctx, cancel := context.WithCancelCause(ctx)
	unlink := context.AfterFunc(c.ctx, func() { cancel(ErrClosed) })
	return ctx, func() {
		unlink()
		cancel(nil)
		c.wg.Done()
	}, nil
}

// Find returns a partition of the topic that has a name now: the one that hint says, modulo their number. Without such a topic, or before
// this broker has heard of it, the error is CodeTopicNotFound. For a compacted topic it is CodeInvalidRequest.
func (c *Client) Find(topic string, hint uint64) (protocol.TopicPartition, error) {
	t := c.cfg.Meta.Metadata().Topic(topic)
	if t == nil || len(t.Partitions) == 0 {
		return protocol.TopicPartition{}, protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %q", topic)
	}
	return protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(hint % uint64(len(t.Partitions)))}, c.cfg.CheckDestination(topic)
}

// Open makes an epoch of a producer known at the leader of a partition, and returns the sequence that it goes on with. Lower epochs are
// fenced. It tries until ctx ends, as Append does.
func (c *Client) Open(ctx context.Context, to protocol.TopicPartition, id protocol.ProducerID, epoch protocol.ProducerEpoch) (
	next protocol.Sequence, err error) {
	at := streamKey{to, id, epoch}
	err = c.callLeader(ctx, &leaderCall{
		to: to,
		local: func(ctx context.Context, p routing.Partition) error {
			seq, _, err := p.OpenProducer(ctx, id, epoch)
			next = seq
			return err
		},
		remote: func(ctx context.Context, leader protocol.BrokerID) error {
			s, seq, err := c.streams.open(ctx, leader, at)
			if err == nil {
				c.streams.put(at, s)
			}
			next = seq
			return err
		},
	})
	return next, err
}

// Append appends a batch, whose header says of which producer it is, and returns nil when it is committed, be it by an earlier call. It
// tries again while that may help or the outcome is unknown, until ctx ends: then the error is not a *protocol.Error, and the outcome
// unknown. Every *protocol.Error is final, whatever its code says of retries:
//
//   - CodeProducerFenced: a higher epoch was opened.
//   - CodeProducerUnknown: the partition has forgotten the producer, and where it was. Open tells where to go on.
//   - CodeTopicNotFound: the topic was deleted.
//   - CodeDiskReserve: the caller may try again. The batches of internal producers wait for space instead.
//   - any other: the batch will never be appended, unless the error also matches state.ErrEarlierAttempt.
func (c *Client) Append(ctx context.Context, to protocol.TopicPartition, b []byte) error {
	_, err := c.Publish(ctx, to, b)
	return err
}

// Publish is Append for a caller that needs the offset of the first record.
func (c *Client) Publish(ctx context.Context, to protocol.TopicPartition, b []byte) (first protocol.Offset, err error) {
	h, err := batch.Check(b, c.cfg.MaxBatchBytes)
	if err != nil {
		return 0, err
	}
	err = c.callLeader(ctx, &leaderCall{
		to: to, size: len(b), failsOnFullDisk: !h.Producer.Internal(),
		local: func(ctx context.Context, p routing.Partition) (err error) {
			first, err = appendLocal(ctx, p, b)
			return err
		},
		remote: func(ctx context.Context, leader protocol.BrokerID) (err error) {
			first, err = c.streams.append(ctx, leader, streamKey{to, h.Producer, h.ProducerEpoch}, h.BaseSequence, b)
			return err
		},
	})
	return first, err
}

// appendLocal appends a copy of a batch: the partition may have it for longer than the caller waits.
func appendLocal(ctx context.Context, p routing.Partition, b []byte) (protocol.Offset, error) {
	acks := make(chan routing.Ack, 1)
	if err := p.Append(ctx, bytes.Clone(b), func(a routing.Ack) { acks <- a }); err != nil {
		return 0, err
	}
	select {
	case a := <-acks:
		if a.Err != nil {
			return 0, a.Err
		}
		return a.Offset, nil
	case <-ctx.Done():
		return 0, fmt.Errorf("the partition has not answered: %w", ctx.Err())
	}
}
