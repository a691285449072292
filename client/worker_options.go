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
	consume     consumeConfig // what options of subscriptions and readers have set
	name        string
	prefetch    int // negative: as the application takes them
	concurrency int
	timeout     time.Duration
	policy      *JobPolicy
	author      string
	stale       func(StaleJob)
}

type workerOption func(*workerConfig)

func (o workerOption) applyWorker(c *workerConfig) { o(c) }

func (o consumeOption) applyWorker(c *workerConfig) { o(&c.consume) }

// WithPrefetch sets how many messages of each broker wait in the process for the application, beside those that it has. More is faster, less is
// fairer: they cannot go to another worker that has nothing to do. Default: as many as the application takes in half a second. With the default
// or 0, they go back once the application has been busy for 100 ms; otherwise when it takes none for as long as a lease (JobPolicy.Lease).
func WithPrefetch(messages int) WorkerOption {
	return workerOption(func(c *workerConfig) { c.prefetch = messages })
}

// WithConcurrency sets how many messages Worker.Run works on at once. Default 1.
func WithConcurrency(n int) WorkerOption {
	return workerOption(func(c *workerConfig) { c.concurrency = n })
}

// WithJobTimeout sets how long an attempt may take. So long the worker keeps the message from others; then the context of its handler ends, and
// the attempt has failed, as by Nack. Default 5 min. See Worker.Extend.
func WithJobTimeout(d time.Duration) WorkerOption {
	return workerOption(func(c *workerConfig) { c.timeout = d })
}

// WithWorkerName sets the name that brokers show for this worker. Names need not be unique. Default: the name of the host.
func WithWorkerName(name string) WorkerOption {
	return workerOption(func(c *workerConfig) { c.name = name })
}

// JobPolicy is how a shared subscription treats its messages. Fields that are zero have the defaults.
type JobPolicy struct {
	// Lease is how long a message stays with a worker that has died or cannot be reached. Workers that live renew it by themselves. 100 ms to 1 h, default 30 s.
	Lease time.Duration
	// Ordered hands out messages with the same key one after the other, also when one has to be tried again.
	Ordered bool
	// MaxAttempts ends a message that was tried so often. An attempt that a crash ends within 50 ms may not count, so 1 does not mean at most once.
	// Default 0: no limit.
	MaxAttempts int
	// MinDelay is the time before the second attempt. It doubles with each further one, up to MaxDelay. Defaults 1 s and 10 min.
	MinDelay, MaxDelay time.Duration
	// DeadLetterTopic gets a copy of what was rejected or tried MaxAttempts times. It must exist. Default "": they are dropped.
	DeadLetterTopic string
}

// WithPolicy sets how the subscription treats its messages. The policy belongs to the subscription, and replaces the one before as a whole; workers
// without this option leave it as it is.
func WithPolicy(p JobPolicy) WorkerOption {
	return workerOption(func(c *workerConfig) { c.policy = &p })
}

// WithPolicyAuthor names the author (see PolicyInfo) of the policy of WithPolicy, for tools that restore a backup. Brokers accept it only
// from an administrator in strict mode, and otherwise record the client as usual.
func WithPolicyAuthor(identity string) WorkerOption {
	return workerOption(func(c *workerConfig) { c.author = identity })
}

// wirePolicy returns the policy that the worker brings, nil for none.
func (c *workerConfig) wirePolicy() *wire.Policy {
	p := c.policy.wire()
	if p != nil {
		p.Author = c.author
	}
	return p
}

// StaleJob is a message whose attempt ended too late: the lease was over, and another worker may have the message.
type StaleJob struct {
	Partition protocol.Partition
	Offset    protocol.Offset
}

// OnStale is called for each message that was settled too late, so that what was said of it did not count. It must not block or call the worker.
func OnStale(f func(StaleJob)) WorkerOption {
	return workerOption(func(c *workerConfig) { c.stale = f })
}

const (
	// jobTimeout is how long the application may have a message by default.
	jobTimeout = 5 * time.Minute
	// workerCredit bounds the bytes that wait for the application by default.
	workerCredit = 8 << 20
	// A shorter lease ends before it can be renewed, and is most often a number without a unit. Brokers take none that is longer.
	minLease, maxLease = 100 * time.Millisecond, time.Hour
)

func newWorkerConfig(opts []WorkerOption) (workerConfig, error) {
	cfg := workerConfig{consume: defaultConsume(), prefetch: -1, concurrency: 1, timeout: jobTimeout}
	cfg.consume.credit = workerCredit
	for _, o := range opts {
		o.applyWorker(&cfg)
	}
	if cfg.name == "" {
		if cfg.name, _ = os.Hostname(); !protocol.ValidName(cfg.name) {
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
		return fmt.Errorf("prefetch %d, allowed are 0 to %d", c.prefetch, maxPrefetch)
	case c.concurrency < 1:
		return fmt.Errorf("concurrency %d, at least 1", c.concurrency)
	case c.timeout <= 0:
		return fmt.Errorf("job timeout %v, must be positive", c.timeout)
	case c.consume.start.kind == startOffsets:
		return errors.New("a worker cannot start at an offset of each partition: use AtOffset or AtTime")
	case c.consume.gap != nil:
		return errors.New("OnGap is for subscriptions and readers: what retention removes has expired for workers")
	}
	if err := c.consume.validateBounds(); err != nil {
		return err
	}
	return c.policy.validate()
}

func (p *JobPolicy) validate() error {
	if p == nil {
		return nil
	}
	if p.Lease != 0 && (p.Lease < minLease || p.Lease > maxLease) {
		return fmt.Errorf("policy: lease %v, allowed are %v to %v", p.Lease, minLease, maxLease)
	}
	for _, d := range []time.Duration{p.MinDelay, p.MaxDelay} {
		if d < 0 || d.Milliseconds() > math.MaxUint32 {
			return fmt.Errorf("policy: delay %v is not from 0 to %v", d, math.MaxUint32*time.Millisecond)
		}
	}
	switch {
	case p.MaxAttempts < 0 || int64(p.MaxAttempts) > math.MaxUint32:
		return fmt.Errorf("policy: at most %d attempts, allowed are 1 or more, and 0 for no limit", p.MaxAttempts)
	case p.MaxDelay > 0 && p.MinDelay > p.MaxDelay:
		return fmt.Errorf("policy: the shortest delay %v is above the longest %v", p.MinDelay, p.MaxDelay)
	case p.DeadLetterTopic != "" && !protocol.ValidName(p.DeadLetterTopic):
		return invalidName("dead-letter topic", p.DeadLetterTopic)
	}
	return nil
}

// wire returns the policy as brokers take it.
func (p *JobPolicy) wire() *wire.Policy {
	if p == nil {
		return nil
	}
	return &wire.Policy{
		LeaseMillis: uint32(inMillis(p.Lease)), Ordered: p.Ordered, MaxAttempts: uint32(p.MaxAttempts),
		MinDelayMillis: uint32(inMillis(p.MinDelay)), MaxDelayMillis: uint32(inMillis(p.MaxDelay)), DeadLetterTo: p.DeadLetterTopic,
	}
}

// inMillis returns d in whole milliseconds, rounded up.
func inMillis(d time.Duration) uint64 { return uint64((d + time.Millisecond - 1) / time.Millisecond) }
