package topicstats

import (
	"context"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/monitor/backlog"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const step = wire.HistoryStepSeconds * time.Second

// Log is the part of a replica that is measured.
type Log interface {
	backlog.Log
	State() wire.PartitionState
}

// Replica is a replica on this broker that has started, or sleeps.
type Replica struct {
	TP      protocol.TopicPartition
	Topic   string
	Brokers []protocol.BrokerID // that have the partition's replicas
	Log     Log
	// Records and Bytes count what the replica has appended since it started.
	Records, Bytes uint64
	Asleep         bool // all replicas of its topic here sleep
}

// Config connects a Recorder to its broker. All fields are required.
type Config struct {
	// Replicas may leave out those of sleeping topics that have no figures on this broker, unless all is set.
	Replicas  func(all bool) []Replica
	Consumers func(tp protocol.TopicPartition, subscription string) (active string, connected []string)
	Queue     func(tp protocol.TopicPartition, subscription string) (queue.Status, bool)
	Traffic   func() *wire.Traffic
	Now       func() time.Time // the time that the brokers agree on
}

// Recorder measures all replicas at every step. It is safe for concurrent use.
type Recorder struct {
	cfg    Config
	groups groupCursors
	ages   ageCache

	mu             sync.Mutex // guards the following
	last, previous *snapshot
	history        history
	totals         map[protocol.TopicID]*topicTotals
}

// snapshot is the state of all replicas at one step. It never changes.
type snapshot struct {
	at       time.Time
	readings map[protocol.TopicPartition]reading
}

// reading is the state of one replica.
type reading struct {
	records, bytes uint64 // counters
	leading        bool
	cursors        map[cursorName]cursor
}

type cursorName struct {
	name  string
	group bool
}

// cursor is the state of a subscription or consumer group on one replica.
type cursor struct {
	offset protocol.Offset
	done   uint64 // grows by one for each finished message
	lag    uint64
	queue  *state.QueueStats // nil unless the subscription is shared

	consumer  string // only of a group
	perMinute uint64 // only of a group, whose offsets do not arrive in time with the steps
}

// New returns a Recorder that has measured nothing yet.
func New(cfg Config) *Recorder {
	empty := &snapshot{at: time.Now()}
	return &Recorder{cfg: cfg, last: empty, previous: empty, history: history{limit: maxSamples}}
}

// Run records until ctx ends. Steps fall on multiples of their length, so that all brokers measure at the same moments.
func (r *Recorder) Run(ctx context.Context) {
	for {
		now := r.cfg.Now()
		next := now.Round(step).Add(step)
		if !wait.For(ctx, next.Sub(now)) {
			return
		}
		r.record(uint64(r.cfg.Now().Round(step).Unix()))
	}
}

func (r *Recorder) read(p *Replica) reading {
	out := reading{records: p.Records, bytes: p.Bytes, cursors: r.groups.of(p.TP)}
	start, next := p.Log.Bounds()
	gaps := p.Log.Gaps()
	for name, stored := range p.Log.Cursors() {
		c := cursor{offset: gaps.Skip(max(stored.Offset, start)), done: gaps.Count(0, stored.Offset)}
		c.lag = gaps.Count(c.offset, next)
		if q, shared := p.Log.QueueStats(name); shared {
			c.queue, c.lag, c.done = &q, q.Open(), c.done+q.Final
		}
		if out.cursors == nil {
			out.cursors = map[cursorName]cursor{}
		}
		out.cursors[cursorName{name: name}] = c
	}
	return out
}

// record measures one step. Only one goroutine calls it.
func (r *Recorder) record(unixSeconds uint64) {
	replicas, last := r.cfg.Replicas(false), r.last
	now := &snapshot{time.Now(), make(map[protocol.TopicPartition]reading, len(last.readings))}
	elapsed := now.at.Sub(last.at)
	samples, totals := stepSamples{}, map[protocol.TopicID]*topicTotals{}
	for i := range replicas {
		p := &replicas[i]
		before, current, s := last.readings[p.TP], r.read(p), p.Log.State()
		current.leading = s.Leading
		// The history of a topic that sleeps altogether would be flat, and take more memory than its replicas.
		if !p.Asleep {
			samples.add(p, s.Bytes, before, current, elapsed)
		}
		now.readings[p.TP] = current
		// A topic keeps its counters while this broker leads none of its partitions.
		if old := r.totals[p.TP.Topic]; totals[p.TP.Topic] == nil && (s.Leading || old != nil) {
			totals[p.TP.Topic] = old.next(p.Topic)
		}
		if s.Leading {
			totals[p.TP.Topic].add(&s, before, current)
		}
	}
	traffic := r.cfg.Traffic()
	r.ages.rotate()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.previous, r.last, r.totals = last, now, totals
	r.history.append(unixSeconds, samples, traffic)
}

// increase returns how much a counter has grown, or 0 if it was reset.
func increase(from, to uint64) uint64 { return to - min(from, to) }

func perMinute(from, to uint64, elapsed time.Duration) uint64 {
	return uint64(float64(increase(from, to))/max(elapsed, time.Second).Minutes() + 0.5)
}

// donePerMinute returns the rate at which a cursor has advanced since an earlier reading.
func (before reading) donePerMinute(name cursorName, c cursor, elapsed time.Duration) uint64 {
	if old, known := before.cursors[name]; known && !name.group {
		return perMinute(old.done, c.done, elapsed)
	}
	return c.perMinute
}
