package topicstats

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// minRateWindow is the shortest time over which a current rate is averaged.
	minRateWindow = 2 * time.Second
	// A page ends after the topic with which it reaches about pageBytes. A row takes at most rowBytes besides its names.
	pageBytes = 2 << 20
	rowBytes  = 100
)

// List returns one page of the current figures of the topics that pass a filter. A nil filter passes all.
func (r *Recorder) List(q *wire.ListTopicStats, visible func(topic string) bool) *wire.TopicStatsList {
	r.mu.Lock()
	base := r.last
	if time.Since(base.at) < minRateWindow {
		base = r.previous
	}
	r.mu.Unlock()
	replicas := slices.DeleteFunc(r.cfg.Replicas(true), func(p Replica) bool { return p.TP.Topic <= q.After || visible != nil && !visible(p.Topic) })
	slices.SortFunc(replicas, func(a, b Replica) int { return cmp.Compare(a.TP.Topic, b.TP.Topic) })
	l := listing{Recorder: r, elapsed: time.Since(base.at), now: r.cfg.Now(), rows: map[cursorName]int{}}
	out := &wire.TopicStatsList{}
	for i := range replicas {
		p := &replicas[i]
		if n := len(out.Topics); n == 0 || out.Topics[n-1].Topic != p.TP.Topic {
			if out.More = l.size >= pageBytes; out.More {
				break
			}
			out.Topics = append(out.Topics, wire.TopicStats{Topic: p.TP.Topic})
			l.size += rowBytes
			clear(l.rows)
		}
		t, before := &out.Topics[len(out.Topics)-1], base.readings[p.TP]
		s := p.Log.State()
		if t.Replicas++; !s.Leading {
			continue
		}
		t.Partitions++
		t.Records += p.Log.Gaps().Count(s.Start, s.Next)
		t.Bytes, t.Keys, t.KeyBytes = t.Bytes+s.Bytes, t.Keys+s.Keys, t.KeyBytes+s.KeyBytes
		t.RecordsPerMinute += perMinute(before.records, p.Records, l.elapsed)
		t.BytesPerMinute += perMinute(before.bytes, p.Bytes, l.elapsed)
		if q.Subscriptions {
			l.addCursors(t, p, before)
		}
	}
	return out
}

// listing is the state of one call of List.
type listing struct {
	*Recorder
	elapsed time.Duration // since the readings that rates are based on
	now     time.Time
	rows    map[cursorName]int // indexes into the subscriptions of the current topic
	size    int
}

func (l *listing) addCursors(t *wire.TopicStats, p *Replica, before reading) {
	for name, c := range l.read(p).cursors {
		active, connected := c.consumer, []string(nil)
		if !name.group {
			active, connected = l.cfg.Consumers(p.TP, name.name)
		}
		i, known := l.rows[name]
		if !known {
			i, l.rows[name] = len(t.Subscriptions), len(t.Subscriptions)
			t.Subscriptions = append(t.Subscriptions, wire.SubscriptionStats{Name: name.name, Group: name.group})
			l.size += rowBytes + len(name.name)
		}
		s := &t.Subscriptions[i]
		if len(s.Consumers) == 0 { // consumers join the broker, so all its partitions have the same
			l.addConsumers(s, connected...)
		}
		if active != "" {
			s.Active++
			l.addConsumers(s, active)
		}
		s.Lag += c.lag
		s.DonePerMinute += before.donePerMinute(name, c, l.elapsed)
		var status queue.Status
		if c.queue != nil {
			status, _ = l.cfg.Queue(p.TP, name.name)
			l.size -= len(s.DeadLetterTo)
			addQueue(s, &c, status)
			l.size += len(s.DeadLetterTo)
		}
		if c.lag > 0 {
			s.OldestMillis = max(s.OldestMillis, l.oldestMillis(p, c.offset, status))
		}
	}
}

// oldestMillis returns for how long a subscription has been behind, or 0 if no record is due or none can be read.
func (l *listing) oldestMillis(p *Replica, cursor protocol.Offset, status queue.Status) uint64 {
	since := status.WaitingSince(cursor, p.Log.State().Next, func(o protocol.Offset) int64 { return l.ages.appended(p, o) })
	if since == 0 {
		return 0
	}
	return uint64(max(1, l.now.UnixMilli()-since))
}

func (l *listing) addConsumers(s *wire.SubscriptionStats, names ...string) {
	for _, name := range names {
		if i, found := slices.BinarySearch(s.Consumers, name); !found {
			s.Consumers = slices.Insert(s.Consumers, i, name)
			l.size += len(name)
		}
	}
}

func addQueue(s *wire.SubscriptionStats, c *cursor, status queue.Status) {
	if s.Queue == nil {
		s.Queue = new(wire.QueueState)
	}
	s.DeadLetterTo = cmp.Or(s.DeadLetterTo, status.DeadLetterTo)
	sum, q := s.Queue, c.queue
	ready, scheduled := status.Split(q.Waiting + q.Delayed)
	sum.Ready += ready
	sum.Scheduled += scheduled
	sum.Waiting += q.Waiting
	sum.Held += q.Held
	sum.Delayed += q.Delayed
	sum.Letters += q.Letters
	sum.Final += q.Final
	sum.ParkedKeys += uint32(q.ParkedKeys)
	sum.MostAttempts = max(sum.MostAttempts, q.MostAttempts)
}

// ageCache remembers when the records at the cursors were appended, so that an idle cursor costs no read from disk.
type ageCache struct {
	mu                sync.Mutex
	current, previous map[position]int64
}

type position struct {
	tp     protocol.TopicPartition
	offset protocol.Offset
}

// appended returns the append time of a record, or 0 if it cannot be read.
func (c *ageCache) appended(p *Replica, o protocol.Offset) int64 {
	at := position{p.TP, o}
	c.mu.Lock()
	appended := cmp.Or(c.current[at], c.previous[at])
	c.mu.Unlock()
	if appended == 0 {
		if appended, _ = p.Log.AppendTime(o); appended == 0 { // retention has just removed it, or it is damaged
			return 0
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil {
		c.current = map[position]int64{}
	}
	c.current[at] = appended
	return appended
}

// rotate forgets the entries that were not used since the last call.
func (c *ageCache) rotate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.previous, c.current = c.current, nil
}
