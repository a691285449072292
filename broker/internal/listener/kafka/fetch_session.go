package kafka

import (
	"cmp"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// The epochs of the requests that name all their partitions. Both close the session that they name.
	newSessionEpoch, noSessionEpoch = 0, -1

	// sessionBytes and elementBytes for each partition estimate the memory of a session, with that of its watchers.
	sessionBytes = 4 << 10
	// partitionsPerWatcher balances the number of goroutines against the cost of restarting one.
	partitionsPerWatcher = 64
	// sessionRefresh is how often parked partitions are opened anyway. No channel announces a new log start offset or
	// a follower that has caught up, and the list of clients forgets a partition after a minute. A partition that is not
	// opened for 12 s may go to sleep.
	sessionRefresh = 8 * time.Second
)

// fetchSession remembers the partitions of a consumer, so that requests and responses carry only changes (KIP-227).
// Clients begin a new session when they reconnect. It therefore belongs to its connection's writer, and no other client
// can use or evict it.
//
// A partition whose consumer is at its end is parked: requests do not open it until one of its channels is closed.
// Goroutines watch those channels across requests, because beginning a select on them would cost more than all the rest.
type fetchSession struct {
	id, epoch int32 // of the next request
	byUUID    bool

	memory *budget.Pool
	holder budget.Holder
	bytes  int

	entries []*fetchEntry
	byKey   map[fetchKey]*fetchEntry
	turns   uint64

	view      fetchView
	refreshed time.Time
	// watchers has the channel that stops the goroutine of each partitionsPerWatcher entries. Whatever changes the
	// parked entries among those stops it.
	watchers map[int]chan struct{}
	woken    chan struct{}
}

// fetchView holds all that the answer for a parked partition depends on, apart from the partition itself.
type fetchView struct {
	revision  backend.FetchRevision
	isolation int8
	inRack    bool
}

// fetchTopic has either the name or the UUID of a topic, depending on the version of the request.
type fetchTopic struct {
	name string
	uuid [16]byte
}

type fetchKey struct {
	topic     fetchTopic
	partition int32
}

// fetchEntry is what a client asks of one partition.
type fetchEntry struct {
	fetchKey
	offset          int64
	epoch, maxBytes int32

	// Only sessions use the following fields.
	index          int             // in entries
	turn           uint64          // the lowest is read first, so that a limit on the response starves no partition
	reported       [3]int64        // the offsets that the client was last told
	open           bool            // the current request has it
	appended, lost <-chan struct{} // appended is nil unless it is parked
}

func requestedEntries(req *kmsg.FetchRequest) (all []*fetchEntry) {
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			all = append(all, &fetchEntry{
				fetchKey: fetchKey{fetchTopic{t.Topic, t.TopicID}, p.Partition},
				offset:   p.FetchOffset, epoch: p.CurrentLeaderEpoch, maxBytes: p.PartitionMaxBytes, reported: [3]int64{-1, -1, -1},
			})
		}
	}
	return all
}

// sessionFor applies a request to its session. It returns nil if the request is served without one, as it is when the
// account has used up its share of the budget.
func (c *conn) sessionFor(req *kmsg.FetchRequest) (*fetchSession, *kerr.Error) {
	s, byUUID := c.fetchSession, req.Version >= minTopicIDVersion
	switch named := s != nil && s.id == req.SessionID; {
	case req.SessionEpoch == noSessionEpoch:
		if named {
			c.closeFetchSession()
		}
		return nil, nil
	case req.SessionEpoch == newSessionEpoch:
		c.closeFetchSession()
		s = &fetchSession{
			id: 1 + rand.Int32N(math.MaxInt32), byUUID: byUUID, memory: c.server.cfg.FetchSessions, holder: c.principal.Holder(),
			byKey: map[fetchKey]*fetchEntry{}, watchers: map[int]chan struct{}{}, woken: make(chan struct{}, 1),
		}
		c.fetchSession = s
	case !named:
		return nil, kerr.FetchSessionIDNotFound
	case req.SessionEpoch != s.epoch:
		return nil, kerr.InvalidFetchSessionEpoch
	case byUUID != s.byUUID:
		return nil, kerr.FetchSessionTopicIDError
	}
	s.epoch = s.epoch%math.MaxInt32 + 1
	fits := s.update(req)
	if fits && len(s.entries) > 0 {
		return s, nil
	}
	if c.closeFetchSession(); !fits && req.SessionEpoch != newSessionEpoch {
		return nil, kerr.FetchSessionIDNotFound
	}
	return nil, nil
}

func (c *conn) closeFetchSession() {
	if s := c.fetchSession; s != nil {
		for _, stop := range s.watchers {
			close(stop)
		}
		if c.fetchSession = nil; s.bytes > 0 {
			s.memory.Release(s.holder, s.bytes)
		}
	}
}

// update adds, changes and forgets partitions, and reports whether the session still fits its bounds. It stays charged
// for its greatest size, because its tables do not shrink.
func (s *fetchSession) update(req *kmsg.FetchRequest) bool {
	before := len(s.entries)
	for _, asked := range requestedEntries(req) {
		if e := s.byKey[asked.fetchKey]; e != nil {
			e.offset, e.epoch, e.maxBytes = asked.offset, asked.epoch, asked.maxBytes
			s.unpark(e)
			continue
		}
		s.turns++
		asked.index, asked.turn = len(s.entries), s.turns
		s.entries, s.byKey[asked.fetchKey] = append(s.entries, asked), asked
	}
	if len(s.entries) > before && !s.charge() {
		return false
	}
	for _, t := range req.ForgottenTopics {
		for _, p := range t.Partitions {
			if e := s.byKey[fetchKey{fetchTopic{t.Topic, t.TopicID}, p}]; e != nil && req.SessionEpoch != newSessionEpoch {
				s.forget(e)
			}
		}
	}
	return true
}

func (s *fetchSession) charge() bool {
	bytes := sessionBytes
	for _, e := range s.entries {
		bytes += elementBytes + len(e.topic.name)
	}
	if len(s.entries) > maxElements || bytes > s.memory.Limit()/2 || bytes > s.bytes && !s.memory.TryAcquire(s.holder, bytes-s.bytes) {
		return false
	}
	s.bytes = max(s.bytes, bytes)
	return true
}

func (s *fetchSession) forget(e *fetchEntry) {
	n := len(s.entries) - 1
	last := s.entries[n]
	s.stopWatcher(e)
	s.stopWatcher(last)
	s.entries[e.index], last.index = last, e.index
	s.entries = slices.Delete(s.entries, n, n+1)
	delete(s.byKey, e.fetchKey)
}

// revalidate unparks all partitions if the client's rights, the metadata or the kind of its requests have changed.
func (s *fetchSession) revalidate(view fetchView) {
	if view != s.view || time.Since(s.refreshed) >= sessionRefresh {
		s.view, s.refreshed = view, time.Now()
		for _, e := range s.entries {
			s.unpark(e)
		}
	}
}

// due returns the partitions that the current request has yet to open. It looks at the channels itself, since a watcher
// may not have run since a record was acknowledged.
func (s *fetchSession) due() (due []*fetchEntry) {
	for _, e := range s.entries {
		if !e.open && (e.appended == nil || wait.IsClosed(e.appended) || wait.IsClosed(e.lost)) {
			s.unpark(e)
			e.open, due = true, append(due, e)
		}
	}
	slices.SortFunc(due, func(a, b *fetchEntry) int { return cmp.Compare(a.turn, b.turn) })
	return due
}

// settle records the result of a partition, and reports whether it is news to the client.
func (s *fetchSession) settle(p *fetchPartition) bool {
	e, r := p.asked, &p.result
	before := e.reported
	e.open, e.reported = false, [3]int64{r.LogStartOffset, r.LastStableOffset, r.HighWatermark}
	if len(r.RecordBatches) > 0 {
		s.turns++
		e.turn = s.turns
	}
	if p.idleUntil != nil {
		e.appended, e.lost = p.idleUntil, p.reader.Lost
		s.stopWatcher(e)
	}
	return len(r.RecordBatches) > 0 || r.ErrorCode != 0 || p.referred || e.reported != before
}

func (s *fetchSession) unpark(e *fetchEntry) {
	if e.appended != nil {
		e.appended, e.lost = nil, nil
		s.stopWatcher(e)
	}
}

func (s *fetchSession) stopWatcher(e *fetchEntry) {
	if stop := s.watchers[e.index/partitionsPerWatcher]; stop != nil {
		close(stop)
		delete(s.watchers, e.index/partitionsPerWatcher)
	}
}

// watch returns a channel that gets a value when a parked partition may be due.
func (s *fetchSession) watch() <-chan struct{} {
	for first := 0; first < len(s.entries); first += partitionsPerWatcher {
		if s.watchers[first/partitionsPerWatcher] != nil {
			continue
		}
		var cases []reflect.SelectCase
		for _, e := range s.entries[first:min(first+partitionsPerWatcher, len(s.entries))] {
			if e.appended != nil {
				cases = append(cases, receiveFrom(e.appended), receiveFrom(e.lost))
			}
		}
		if len(cases) == 0 {
			continue
		}
		stop := make(chan struct{})
		s.watchers[first/partitionsPerWatcher] = stop
		go func() {
			if chosen, _, _ := reflect.Select(append(cases, receiveFrom(stop))); chosen < len(cases) {
				wait.Signal(s.woken)
			}
		}()
	}
	return s.woken
}

func receiveFrom(ch <-chan struct{}) reflect.SelectCase {
	return reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(ch)}
}
