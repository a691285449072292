package fairshare

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/fairrate"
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
}

// Config connects a Scheduler to the broker. Only Log and Registerer are optional.
type Config struct {
	// Logs calls visit for each local replica that is not idle. Log looks up any local replica, for the idle ones that have readers.
	Logs func(visit func(protocol.TopicPartition, Log))
	Log  func(protocol.TopicPartition) (Log, bool)
	// Overloaded reports whether the broker has no spare capacity. Waits that this scheduler causes must not count.
	Overloaded func() bool
	Registerer prometheus.Registerer
}

// Scheduler sets and enforces the limits. It is safe for concurrent use, and a nil Scheduler sets no limits.
type Scheduler struct {
	cfg        Config
	partitions sync.Map // of *partition by protocol.TopicPartition
	reads      readLimit

	paced                 atomic.Int64 // how many partitions are paced
	readWait, publishWait prometheus.Counter

	// The following belong to Run.
	began        time.Time
	times        history // of the ticks, in nanoseconds since began
	passes       int64
	overloadedAt int64 // the last pass that found the broker overloaded
}

// New returns a scheduler, which sets no limits until it runs.
func New(cfg Config) *Scheduler {
	s := &Scheduler{cfg: cfg, began: time.Now(), overloadedAt: -window}
	set := metric.Set{Prefix: "trunkline_fairshare_"}
	// The series for readers is always 0, and remains for the dashboards that use it.
	for cause, paced := range map[string]*atomic.Int64{wire.CauseReader: new(atomic.Int64), wire.CauseReplica: &s.paced} {
		set.Add(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: set.Prefix + "paced_partitions", Help: "Partitions whose publishers are paced so that a replica catches up.",
			ConstLabels: prometheus.Labels{"cause": cause},
		}, func() float64 { return float64(paced.Load()) }))
	}
	s.publishWait = set.Counter("publish_wait_seconds_total", "Time that batches have waited in favour of replicas.")
	s.readWait = set.Counter("read_wait_seconds_total", "Time that readers that are behind have waited in favour of publishers.")
	set.Register(cfg.Registerer)
	return s
}

// Run adjusts the limits until ctx ends, and then lifts them.
func (s *Scheduler) Run(ctx context.Context) {
	for wait.For(ctx, wait.Aligned(tick)) {
		s.adjust()
	}
	s.forget(s.passes + 1)
	s.reads.limiter.setRate(0)
}

func (s *Scheduler) adjust() {
	s.passes++
	overloaded := s.cfg.Overloaded()
	if overloaded {
		s.overloadedAt = s.passes
	}
	s.times.add(int64(time.Since(s.began)))
	m := &moment{overloaded: s.passes-s.overloadedAt < window, seconds: max(time.Duration(s.times.growth()), tick).Seconds()}
	var published float64
	var paced int64
	s.visit(func(p *partition, l Log) {
		p.seen = s.passes
		p.adjust(l, m)
		if grown := p.bytes.growth(); grown > 0 && l.Leads() {
			published += grown / m.seconds
		}
		if p.unpaced > 0 {
			paced++
		}
	})
	s.paced.Store(paced)
	s.forget(s.passes)
	s.reads.adjust(m, overloaded, published)
}

// visit calls f for the partitions that are not idle, and then for the idle ones that have readers.
func (s *Scheduler) visit(f func(*partition, Log)) {
	s.cfg.Logs(func(tp protocol.TopicPartition, l Log) { f(s.ensure(tp), l) })
	for key, v := range s.partitions.Range {
		tp, _ := key.(protocol.TopicPartition)
		if p, _ := v.(*partition); p.seen < s.passes && s.cfg.Log != nil && p.read.Swap(false) {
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
	v, _ := s.partitions.LoadOrStore(tp, &partition{})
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
	if s == nil || s.paced.Load() == 0 {
		return ""
	}
	return wire.CauseReplica
}

// AwaitPublish blocks until a connection's batch may be appended to a partition, or until ctx ends. It returns how long it
// has waited.
func (s *Scheduler) AwaitPublish(ctx context.Context, tp protocol.TopicPartition, connection uint64, class uint8, bytes int) time.Duration {
	if class < UrgentClasses || s.Cause() == "" {
		return 0
	}
	p := s.partition(tp)
	if p == nil {
		return 0
	}
	var waited time.Duration
	paid := p.limiter.charge(connection, bytes)
	for d := p.limiter.delay(paid); d > 0 && wait.For(ctx, d); d = p.limiter.delay(paid) {
		waited += d
	}
	s.publishWait.Add(waited.Seconds())
	return waited
}

// Reader is one stream or connection that reads. It is safe for concurrent use.
type Reader struct {
	paid atomic.Pointer[fairrate.Mark] // nil if it owes nothing
}

// Delivered records that some bytes were read from a partition for a reader, which is now at position.
func (s *Scheduler) Delivered(r *Reader, account string, tp protocol.TopicPartition, position protocol.Offset, bytes int) {
	if s == nil {
		return
	}
	p := s.ensure(tp)
	if p.read.Store(true); int64(position) >= p.old.Load() {
		return
	}
	if s.reads.total.Add(int64(bytes)); s.reads.active.Load() {
		r.paid.Store(new(s.reads.limiter.charge(account, bytes)))
	}
}

// ReadDelay returns 0 if a reader may read more. Otherwise the reader must pause for that time, and then ask again.
func (s *Scheduler) ReadDelay(r *Reader) time.Duration {
	paid := r.paid.Load()
	if paid == nil {
		return 0
	}
	d := s.reads.limiter.delay(*paid)
	if s.readWait.Add(d.Seconds()); d == 0 {
		r.paid.CompareAndSwap(paid, nil)
	}
	return d
}

// AwaitRead blocks until a reader may read more. It reports false if ctx ends first.
func (s *Scheduler) AwaitRead(ctx context.Context, r *Reader) bool {
	for d := s.ReadDelay(r); d > 0; d = s.ReadDelay(r) {
		if !wait.For(ctx, d) {
			return false
		}
	}
	return true
}
