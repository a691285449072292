package fairshare

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Log is the local replica of a partition.
type Log interface {
	// Leads reports whether this broker leads the partition.
	Leads() bool
	// End returns the offset up to which readers can read.
	End() protocol.Offset
	// Bytes returns how many bytes the replica has applied since it started.
	Bytes() int64
	// Followers returns the other replicas of a partition that this broker leads.
	Followers() []Follower
}

// Follower is how far another replica is.
type Follower struct {
	Broker protocol.BrokerID
	// Position is [Log.Bytes] minus the bytes that the follower lacks. It is valid only if Known is set, which it is not
	// while the follower waits for a snapshot.
	Position int64
	Known    bool
	Away     bool // it is new, or does not answer
}

// Config connects a Scheduler to the broker. Only Log and Registerer are optional.
type Config struct {
	// Logs calls visit for each local replica that is not idle. Log looks up any local replica, for the idle ones that have readers.
	Logs func(visit func(protocol.TopicPartition, Log))
	Log  func(protocol.TopicPartition) (Log, bool)
	// Overloaded reports whether the broker has no spare capacity. Waits that this scheduler causes must not count.
	Overloaded func() bool
	// Now returns the time that the brokers agree on.
	Now        func() time.Time
	Registerer prometheus.Registerer
}

// Scheduler sets and enforces the limits. It is safe for concurrent use, and a nil Scheduler sets no limits.
type Scheduler struct {
	cfg        Config
	partitions sync.Map // of *partition by protocol.TopicPartition
	reads      readLimit

	forReaders, forReplicas atomic.Int64 // how many partitions are paced
	readWait, publishWait   prometheus.Counter

	// The following belong to Run.
	began        time.Time
	times        history // of the ticks, in nanoseconds since began
	lastTick     int64
	passes       int64
	overloadedAt int64 // the last pass that found the broker overloaded
}

// New returns a scheduler, which sets no limits until it runs.
func New(cfg Config) *Scheduler {
	s := &Scheduler{cfg: cfg, began: time.Now(), overloadedAt: -window}
	s.reads.limiter = newLimiter()
	set := metric.Set{Prefix: "trunkline_fairshare_"}
	for cause, paced := range map[string]*atomic.Int64{wire.CauseReader: &s.forReaders, wire.CauseReplica: &s.forReplicas} {
		set.Add(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: set.Prefix + "paced_partitions", Help: "Partitions whose publishers are paced so that a reader or replica catches up.",
			ConstLabels: prometheus.Labels{"cause": cause},
		}, func() float64 { return float64(paced.Load()) }))
	}
	s.publishWait = set.Counter("publish_wait_seconds_total", "Time that batches have waited in favour of readers and replicas.")
	s.readWait = set.Counter("read_wait_seconds_total", "Time that readers that are behind have waited in favour of publishers.")
	set.Register(cfg.Registerer)
	return s
}

// Run adjusts the limits until ctx ends, and then lifts them.
func (s *Scheduler) Run(ctx context.Context) {
	for wait.For(ctx, tick-time.Duration(s.cfg.Now().UnixNano())%tick) {
		if now := s.cfg.Now().UnixNano() / int64(tick); now != s.lastTick { // the agreed time can be slower than the timer
			s.adjust(now)
		}
	}
	s.forget(s.passes + 1)
	s.reads.limiter.setRate(0)
}

func (s *Scheduler) adjust(now int64) {
	s.passes++
	overloaded := s.cfg.Overloaded()
	if overloaded {
		s.overloadedAt = s.passes
	}
	s.times.add(int64(time.Since(s.began)))
	m := &moment{
		tick: now, previous: s.lastTick, overloaded: s.passes-s.overloadedAt < window,
		seconds: max(time.Duration(s.times.growth()), tick).Seconds(), readsDominate: s.reads.dominant,
	}
	s.lastTick = now
	var published float64
	var forReaders, forReplicas int64
	s.visit(func(p *partition, l Log) {
		p.seen = s.passes
		p.adjust(l, m)
		if grown := p.bytes.growth(); grown > 0 && l.Leads() {
			published += grown / m.seconds
		}
		if p.paced.Load() && p.forReplica.Load() {
			forReplicas++
		} else if p.paced.Load() {
			forReaders++
		}
	})
	s.forReaders.Store(forReaders)
	s.forReplicas.Store(forReplicas)
	s.forget(s.passes)
	s.reads.adjust(m, overloaded, published)
}

// visit calls f for the partitions that are not idle, and then for the idle ones that have readers.
func (s *Scheduler) visit(f func(*partition, Log)) {
	s.cfg.Logs(func(tp protocol.TopicPartition, l Log) { f(s.ensure(tp), l) })
	for key, v := range s.partitions.Range {
		tp, _ := key.(protocol.TopicPartition)
		if p, _ := v.(*partition); p.seen < s.passes && s.cfg.Log != nil && p.hasReaders() {
			if l, ok := s.cfg.Log(tp); ok {
				f(p, l)
			}
		}
	}
}

// ensure returns the state of a partition, and creates it if there is none.
func (s *Scheduler) ensure(tp protocol.TopicPartition) *partition {
	if p := s.partition(tp); p != nil {
		return p
	}
	v, _ := s.partitions.LoadOrStore(tp, newPartition())
	p, _ := v.(*partition)
	return p
}

// forget drops the partitions that a pass has not seen.
func (s *Scheduler) forget(pass int64) {
	for tp, v := range s.partitions.Range {
		if p, _ := v.(*partition); p.seen < pass {
			p.limiter.setRate(0)
			s.partitions.Delete(tp)
		}
	}
}

func (s *Scheduler) partition(tp protocol.TopicPartition) *partition {
	v, _ := s.partitions.Load(tp)
	p, _ := v.(*partition)
	return p
}

// Cause returns why publishers are paced now, as a cause of [wire.OverloadStatus]. It is empty if none is.
func (s *Scheduler) Cause() string {
	switch {
	case s == nil:
	case s.forReplicas.Load() > 0:
		return wire.CauseReplica
	case s.forReaders.Load() > 0:
		return wire.CauseReader
	}
	return ""
}

// AwaitPublish blocks until a batch may be appended to a partition, or until ctx ends. It returns how long it has waited.
func (s *Scheduler) AwaitPublish(ctx context.Context, tp protocol.TopicPartition, class uint8, bytes int) time.Duration {
	if class < UrgentClasses || s.Cause() == "" {
		return 0
	}
	p := s.partition(tp)
	if p == nil || !p.paced.Load() {
		return 0
	}
	began := time.Now()
	p.limiter.take(ctx, bytes)
	waited := time.Since(began)
	s.publishWait.Add(waited.Seconds())
	return waited
}

// Delivered records that some bytes were read from a partition for a reader, which is now at position. The reader must
// call AwaitRead before it reads again.
func (s *Scheduler) Delivered(r *Reader, name Name, tp protocol.TopicPartition, position protocol.Offset, bytes int) {
	if s == nil {
		return
	}
	if !s.ensure(tp).delivered(r, name, int64(position)) {
		return
	}
	if s.reads.total.Add(int64(bytes)); s.reads.active.Load() {
		r.owed.Add(int64(bytes))
	}
}

// AwaitRead blocks until the limit on readers has charged a reader's deliveries. It reports false if ctx ends first.
func (s *Scheduler) AwaitRead(ctx context.Context, r *Reader) bool {
	owed := r.owed.Load()
	if owed <= 0 {
		return true
	}
	began := time.Now()
	paid := s.reads.limiter.take(ctx, int(owed))
	if s.readWait.Add(time.Since(began).Seconds()); paid {
		r.owed.Add(-owed)
	}
	return paid
}
