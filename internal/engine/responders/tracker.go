// Package responders tells a caller of request/reply whether any consumer or worker serves a topic.
//
// Every consumer and worker connects to every broker that leads a partition of its topic, so one leader can answer for
// the cluster. After a failover or a lost connection they need time to return, and until that has passed the answer is
// wire.RespondersPending. The package starts no goroutines. It keeps an entry for each topic that was led or consumed
// here, until the topic is deleted.
package responders

import (
	"maps"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Grace is how long consumers and workers may take to return.
const Grace = 5 * time.Second

// Partition is the local replica of a topic's first partition.
type Partition interface {
	Leading() (epoch protocol.Epoch, lost <-chan struct{}, ok bool)
	Cursors() map[string]state.Cursor
}

// Tracker counts the streams of consumers and workers on one broker. The zero value is ready, and safe for concurrent
// use.
type Tracker struct {
	mu     sync.Mutex
	topics map[protocol.TopicID]*topic
}

type topic struct {
	streams int
	epoch   protocol.Epoch // the latest in which this broker has led the first partition
	changed time.Time      // when that epoch began or a stream ended, whichever is later
}

// topic is called with mu held.
func (t *Tracker) topic(id protocol.TopicID) *topic {
	if t.topics[id] == nil {
		if t.topics == nil {
			t.topics = make(map[protocol.TopicID]*topic)
		}
		t.topics[id] = new(topic)
	}
	return t.topics[id]
}

// Add counts a stream of a consumer or worker until remove is called, which must happen once.
func (t *Tracker) Add(id protocol.TopicID) (remove func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	entry := t.topic(id)
	entry.streams++
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		entry.streams--
		entry.changed = time.Now()
	}
}

// BecameLeader records that this broker leads a partition in an epoch. It may be called again for the same epoch.
func (t *Tracker) BecameLeader(tp protocol.TopicPartition, epoch protocol.Epoch) {
	if tp.Partition != 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if entry := t.topic(tp.Topic); epoch > entry.epoch {
		entry.epoch, entry.changed = epoch, time.Now()
	}
}

// Answer answers a wire.Responders request.
func (t *Tracker) Answer(id protocol.TopicID, first Partition) (*wire.RespondersOK, error) {
	epoch, _, leads := first.Leading()
	if !leads {
		return nil, protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead the first partition of topic %d", id)
	}
	t.BecameLeader(protocol.TopicPartition{Topic: id}, epoch) // the request may overtake the notification
	t.mu.Lock()
	entry := *t.topic(id)
	t.mu.Unlock()
	switch {
	case entry.streams > 0:
		return &wire.RespondersOK{State: wire.RespondersPresent}, nil
	case time.Since(entry.changed) < Grace && len(first.Cursors()) > 0: // without a subscription, nobody can return
		return &wire.RespondersOK{State: wire.RespondersPending}, nil
	}
	return &wire.RespondersOK{State: wire.RespondersAbsent}, nil
}

// Prune forgets the topics that no longer exist.
func (t *Tracker) Prune(exists func(protocol.TopicID) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.topics, func(id protocol.TopicID, entry *topic) bool { return entry.streams == 0 && !exists(id) })
}
