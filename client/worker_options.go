package client

import (
	"errors"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// WorkerOption configures a Worker.
type WorkerOption interface{ applyWorker(*workerConfig) }

type workerConfig struct {
	consume     consumeConfig // set by the options that subscriptions and readers share
	name        string
	prefetch    int // negative to follow the application's rate
	concurrency int
	timeout     time.Duration
	policy      *JobPolicy
	author      string
	stale       func(StaleJob)
	detaches    bool // see Worker.detachJobs
}

type workerOption func(*workerConfig)

func (o workerOption) applyWorker(c *workerConfig) { o(c) }

func (o consumeOption) applyWorker(c *workerConfig) { o(&c.consume) }

// WithPrefetch sets how many messages per broker are buffered in addition to those the application holds. A higher
// value is faster and a lower one fairer, because buffered messages cannot go to an idle worker. By default the worker
// buffers as many as the application consumes in half a second. Buffered messages are handed out most urgent first,
// and those that are being overtaken do not count against the urgent ones.
//
// With the default or 0, buffered messages are returned once the application has been busy for 100 ms. Otherwise they
// are returned when it has received none for the length of a lease (see [JobPolicy]).
func WithPrefetch(messages int) WorkerOption {
	return workerOption(func(c *workerConfig) { c.prefetch = messages })
}

// WithConcurrency sets how many messages [Worker.Run] handles concurrently. The default is 1.
func WithConcurrency(n int) WorkerOption {
	return workerOption(func(c *workerConfig) { c.concurrency = n })
}

// WithJobTimeout sets how long an attempt may take. The worker holds the message for at most this long. After that, the
// handler's context is cancelled and the attempt fails, as if by Nack. The default is 5 minutes. See also
// [Worker.Extend].
func WithJobTimeout(d time.Duration) WorkerOption {
	return workerOption(func(c *workerConfig) { c.timeout = d })
}

// WithWorkerName sets the name under which brokers list this worker. Names need not be unique. The default is the host
// name.
func WithWorkerName(name string) WorkerOption {
	return workerOption(func(c *workerConfig) { c.name = name })
}

// JobPolicy controls how a shared subscription delivers and retries messages. Fields that were never set take their
// default values.
type JobPolicy struct {
	// Lease is how long a message stays with a worker that has died or is unreachable. Live workers renew their leases
	// automatically. The range is 100 ms to 1 hour, and the default is 30 seconds.
	Lease time.Duration
	// Ordered delivers messages with the same key one at a time and in order, even across retries.
	Ordered bool
	// MaxAttempts limits how many times a message is tried. An attempt that crashes within 50 ms may not be counted, so
	// 1 does not guarantee at-most-once delivery. The default, 0, means no limit.
	MaxAttempts int
	// MinDelay is the delay before the second attempt. The delay doubles with each further attempt, up to MaxDelay. The
	// defaults are 1 second and 10 minutes. Each delay varies by up to a fifth at random, within these bounds.
	MinDelay, MaxDelay time.Duration
	// DeadLetterTopic receives a copy of each message that is rejected, reaches MaxAttempts, or is removed by retention
	// after a failure. The topic must exist and must not be compacted. By default they go to TOPIC.dead, which the
	// brokers create. [DropDeadLetters] drops them.
	DeadLetterTopic string
	// KeyPattern limits the subscription to the messages whose keys match a pattern such as "meters/+/reading" or
	// "alarms/#". The others are done without being delivered, and a later pattern does not bring them back. It has at
	// most 400 bytes. By default the subscription has all messages. A worker cannot change
	// the pattern of a subscription that exists, and is refused if it has another; see [Admin.SetSubscriptionPolicy].
	KeyPattern string
}

// DropDeadLetters is the DeadLetterTopic of a [JobPolicy] under which failed messages are not kept.
const DropDeadLetters = protocol.DropDeadLetters

// WithPolicy changes the policy that is stored with the subscription. Fields that are zero in p keep their stored
// values, so that a worker's start undoes nothing that an operator has set. [Admin.SetSubscriptionPolicy] can reset them.
func WithPolicy(p JobPolicy) WorkerOption {
	return workerOption(func(c *workerConfig) { c.policy = &p })
}

// WithPolicyAuthor sets the author (see [PolicyInfo]) of the policy given to [WithPolicy]. It is intended for tools
// that restore backups. Brokers honour it only from an administrator, and otherwise record the client's
// own identity.
func WithPolicyAuthor(identity string) WorkerOption {
	return workerOption(func(c *workerConfig) { c.author = identity })
}

// wirePolicy returns the worker's policy, or nil if it has none.
func (c *workerConfig) wirePolicy() *wire.Policy {
	p := c.policy.wire()
	if p != nil {
		p.Author = c.author
	}
	return p
}

// StaleJob identifies a message that was settled after its lease had expired. Another worker may have the message.
type StaleJob struct {
	Partition protocol.Partition
	Offset    protocol.Offset
}

// OnStale sets a function to call for each message whose verdict was ignored because it came too late. The function
// must not block or call the worker.
func OnStale(f func(StaleJob)) WorkerOption {
	return workerOption(func(c *workerConfig) { c.stale = f })
}

const (
	// jobTimeout is the default time for which the application may hold a message.
	jobTimeout = 5 * time.Minute
	// workerCredit bounds the bytes that wait for the application by default.
	workerCredit = 8 << 20
	// A shorter lease would end before it can be renewed, and is usually a number without a unit. Brokers accept no
	// longer one.
	minLease, maxLease = 100 * time.Millisecond, time.Hour
)

func newWorkerConfig(opts []WorkerOption) (workerConfig, error) {
	cfg := workerConfig{consume: defaultConsume(), prefetch: -1, concurrency: 1, timeout: jobTimeout}
	cfg.consume.credit = workerCredit
	for _, o := range opts {
		o.applyWorker(&cfg)
	}
	if cfg.name == "" {
		cfg.name, _ = os.Hostname()
		if !protocol.ValidName(cfg.name) {
			cfg.name = "worker"
		}
	}
	return cfg, cfg.validate()
}

func (c *workerConfig) validate() error {
	switch {
	case !protocol.ValidName(c.name):
		return invalidName("worker", c.name)
	case c.prefetch < -1 || c.prefetch > maxPrefetch:
		return fmt.Errorf("prefetch %d: must be 0 to %d", c.prefetch, maxPrefetch)
	case c.concurrency < 1:
		return fmt.Errorf("concurrency %d: must be at least 1", c.concurrency)
	case c.timeout <= 0:
		return fmt.Errorf("job timeout %v: must be positive", c.timeout)
	case c.consume.start.kind == startOffsets:
		return errors.New("a worker cannot start at per-partition offsets: use AtOffset or AtTime")
	case c.consume.start.perKey:
		return errors.New("a worker cannot start at LatestPerKey: compacted topics have no shared subscriptions")
	case c.consume.gap != nil:
		return errors.New("OnGap is for subscriptions and readers: workers treat messages removed by retention as expired")
	}
	if err := c.consume.validateBounds(); err != nil {
		return err
	}
	return c.policy.Validate()
}

// Validate returns an error if a setting is out of range.
func (p *JobPolicy) Validate() error {
	if p == nil {
		return nil
	}
	if p.Lease != 0 && (p.Lease < minLease || p.Lease > maxLease) {
		return fmt.Errorf("policy: lease %v: must be %v to %v", p.Lease, minLease, maxLease)
	}
	for _, d := range []time.Duration{p.MinDelay, p.MaxDelay} {
		if d < 0 || d.Milliseconds() > math.MaxUint32 {
			return fmt.Errorf("policy: delay %v: must be 0 to %v", d, math.MaxUint32*time.Millisecond)
		}
	}
	switch {
	case p.MaxAttempts < 0 || int64(p.MaxAttempts) > math.MaxUint32:
		return fmt.Errorf("policy: max attempts %d: must be at least 1, or 0 for no limit", p.MaxAttempts)
	case p.MaxDelay > 0 && p.MinDelay > p.MaxDelay:
		return fmt.Errorf("policy: the minimum delay %v exceeds the maximum delay %v", p.MinDelay, p.MaxDelay)
	case protocol.NamesDeadLetterTopic(p.DeadLetterTopic) && !protocol.ValidName(p.DeadLetterTopic):
		return fmt.Errorf("%w; %s keeps no dead letters", invalidName("dead-letter topic", p.DeadLetterTopic), DropDeadLetters)
	}
	return nil
}

// wire converts the policy for the protocol.
func (p *JobPolicy) wire() *wire.Policy {
	if p == nil {
		return nil
	}
	return &wire.Policy{
		LeaseMillis: uint32(inMillis(p.Lease)), Ordered: p.Ordered, MaxAttempts: uint32(p.MaxAttempts),
		MinDelayMillis: uint32(inMillis(p.MinDelay)), MaxDelayMillis: uint32(inMillis(p.MaxDelay)), DeadLetterTo: p.DeadLetterTopic,
		KeyPattern: p.KeyPattern,
	}
}

// inMillis returns d in whole milliseconds, rounded up.
func inMillis(d time.Duration) uint64 { return uint64((d + time.Millisecond - 1) / time.Millisecond) }
