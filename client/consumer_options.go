package client

import (
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// Start is where reading begins.
type Start struct {
	kind  startKind
	value uint64
	each  map[protocol.Partition]protocol.Offset // of startOffsets
}

// of returns where one partition begins.
func (s Start) of(p protocol.Partition) Start {
	if s.kind != startOffsets {
		return s
	}
	if o, ok := s.each[p]; ok {
		return AtOffset(o)
	}
	return Earliest()
}

type startKind uint8

const (
	startEarliest startKind = iota
	startLatest
	startOffset
	startTime
	startOffsets // never on the wire: each feed has its own offset
)

// fixed reports whether opening waits until every partition's position is fixed.
func (s Start) fixed() bool { return s.kind == startLatest || s.kind == startOffsets }

// Earliest starts with the oldest record there is.
func Earliest() Start { return Start{kind: startEarliest} }

// Latest starts with the next record to be published.
func Latest() Start { return Start{kind: startLatest} }

// AtOffset starts at an offset, the same in every partition.
func AtOffset(o protocol.Offset) Start { return Start{kind: startOffset, value: uint64(o)} }

// AtOffsets starts each partition at its own offset, and one that is not listed with the oldest record there is.
func AtOffsets(each map[protocol.Partition]protocol.Offset) Start {
	return Start{kind: startOffsets, each: maps.Clone(each)}
}

// AtTime starts with the first record appended at t or later. If t is in the future, a reader skips the records before it. The position of a
// subscription is an offset, so it starts at the present end of the log.
func AtTime(t time.Time) Start {
	return Start{kind: startTime, value: uint64(max(0, t.UnixMilli()))}
}

// SubscribeOption configures a Subscription.
type SubscribeOption interface{ applySubscribe(*consumeConfig) }

// ReaderOption configures a Reader.
type ReaderOption interface{ applyReader(*consumeConfig) }

// ConsumeOption configures a Subscription, a Reader or a Worker.
type ConsumeOption interface {
	SubscribeOption
	ReaderOption
	WorkerOption
}

// RunOption configures the Run of a Subscription or a Worker.
type RunOption interface {
	SubscribeOption
	WorkerOption
}

type consumeConfig struct {
	start       Start
	consumer    string
	credit      int
	grace       time.Duration
	graceSet    bool
	maxUnacked  int
	concurrency int
	stopping    time.Duration // that handlers have to finish, and once more when their contexts have ended
	rebalance   func(Rebalance)
	gap         func(Gap)
	unreadable  func(*UnreadableError)
	partitions  []protocol.Partition
	limited     bool // ReadPartitions was given
	replica     protocol.BrokerID
	view        protocol.BrokerID // whose metadata names the topic; 0: any broker
	stopAtEnd   bool
}

type consumeOption func(*consumeConfig)

func (o consumeOption) applySubscribe(c *consumeConfig) { o(c) }
func (o consumeOption) applyReader(c *consumeConfig)    { o(c) }

type subscribeOption func(*consumeConfig)

func (o subscribeOption) applySubscribe(c *consumeConfig) { o(c) }

type runOption func(*consumeConfig)

func (o runOption) applySubscribe(c *consumeConfig) { o(c) }
func (o runOption) applyWorker(c *workerConfig)     { o(&c.consume) }

type readerOption func(*consumeConfig)

func (o readerOption) applyReader(c *consumeConfig) { o(c) }

// StartAt sets where to begin. Of a subscription it counts only while the subscription is new: after
// that it begins behind the last acknowledged record. Default Earliest.
func StartAt(s Start) ConsumeOption { return consumeOption(func(c *consumeConfig) { c.start = s }) }

// WithCredit bounds the bytes of batches a broker may send ahead on one partition. Default 1 MiB.
func WithCredit(bytes int) ConsumeOption {
	return consumeOption(func(c *consumeConfig) { c.credit = bytes })
}

// OnGap is called when records were removed by retention before they could be delivered. It must not
// block or call the subscription.
func OnGap(f func(Gap)) ConsumeOption { return consumeOption(func(c *consumeConfig) { c.gap = f }) }

// OnUnreadable is called for records that cannot be read, in place of the error that Receive returns otherwise. It must not block or call the
// subscription.
func OnUnreadable(f func(*UnreadableError)) ConsumeOption {
	return consumeOption(func(c *consumeConfig) { c.unreadable = f })
}

// WithConsumerName names this consumer; names must be unique within a subscription: who joins under the name of another one takes its place, and
// that one ends with ErrConsumerFenced. A consumer that comes back under its name tends to get its partitions back. Default: random.
func WithConsumerName(name string) SubscribeOption {
	return subscribeOption(func(c *consumeConfig) { c.consumer = name })
}

// WithGrace sets how long records that were handed out may still be acknowledged when a partition is
// given to another consumer, which gets them again otherwise. The partition is given as soon as all are acknowledged. Default 1 s, with Run 5 min.
// Brokers of releases before this one cap it at 1 s.
func WithGrace(d time.Duration) SubscribeOption {
	return subscribeOption(func(c *consumeConfig) { c.grace, c.graceSet = d, true })
}

// WithMaxUnacked bounds the records of one partition that were handed out and not acknowledged; at the
// bound the partition pauses. Others go on beside a record that is never acknowledged, but nothing behind it is committed; a log line and
// HookStall tell so. Default 10 000.
func WithMaxUnacked(records int) SubscribeOption {
	return subscribeOption(func(c *consumeConfig) { c.maxUnacked = records })
}

// WithPartitionConcurrency lets Run work on up to n messages of each partition at once. Those with the same key keep their order. Default 1.
func WithPartitionConcurrency(n int) SubscribeOption {
	return subscribeOption(func(c *consumeConfig) { c.concurrency = n })
}

// WithStopTimeout sets how long handlers may go on when Run is told to stop. Then their contexts end, and they have as long again: Run does not wait any
// longer and returns ErrHandlerHangs. The messages of such handlers are delivered again, to others. Default 10 s.
func WithStopTimeout(d time.Duration) RunOption {
	return runOption(func(c *consumeConfig) { c.stopping = d })
}

// OnRebalance is called when partitions come and go, one event at a time. It may Commit, as when a partition is revoked, which then waits for it as
// long as for an acknowledgement (see WithGrace); it must not Receive from the subscription or close it.
func OnRebalance(f func(Rebalance)) SubscribeOption {
	return subscribeOption(func(c *consumeConfig) { c.rebalance = f })
}

// ReadPartitions limits a reader to some partitions; an empty list is refused. Default: all there are when it opens.
func ReadPartitions(p ...protocol.Partition) ReaderOption {
	return readerOption(func(c *consumeConfig) { c.partitions, c.limited = append(c.partitions, p...), true })
}

// FromReplica reads from one broker's replicas even where it does not lead. They may lag.
func FromReplica(b protocol.BrokerID) ReaderOption {
	return readerOption(func(c *consumeConfig) { c.replica = b })
}

// FromViewOf is FromReplica, and also looks the topic up in that broker's metadata; see [Admin.ViewOf]. The broker must answer before
// the reader opens.
func FromViewOf(b protocol.BrokerID) ReaderOption {
	return readerOption(func(c *consumeConfig) { c.replica, c.view = b, b })
}

// StopAtEnd ends the reader with io.EOF after the last record there was when it opened.
func StopAtEnd() ReaderOption { return readerOption(func(c *consumeConfig) { c.stopAtEnd = true }) }

func defaultConsume() consumeConfig {
	return consumeConfig{start: Earliest(), credit: 1 << 20, grace: time.Second, maxUnacked: 10_000, concurrency: 1, stopping: stopTimeout}
}

func (c *consumeConfig) validate(subscription string) error {
	switch {
	case !protocol.ValidName(subscription):
		return invalidName("subscription", subscription)
	case !protocol.ValidName(c.consumer):
		return invalidName("consumer", c.consumer)
	case c.grace < 0:
		return fmt.Errorf("grace %v is negative", c.grace)
	case c.maxUnacked < 1:
		return fmt.Errorf("max unacked %d, at least 1", c.maxUnacked)
	case c.concurrency < 1:
		return fmt.Errorf("%d workers, at least 1", c.concurrency)
	}
	return c.validateBounds()
}

func (c *consumeConfig) validateBounds() error {
	if c.limited && len(c.partitions) == 0 {
		return errors.New("ReadPartitions was given no partitions; omit the option to read all")
	}
	if c.credit < 1 || c.credit > protocol.MaxDeliverBytes {
		return fmt.Errorf("credit %d bytes, allowed are 1 to %d", c.credit, protocol.MaxDeliverBytes)
	}
	if c.stopping < 0 {
		return fmt.Errorf("stop timeout %v is negative", c.stopping)
	}
	return nil
}
