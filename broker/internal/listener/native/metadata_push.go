package native

import (
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// maxNamed bounds the topics that a client may subscribe to by name. A client that subscribes to more receives metadata
// for all topics.
const maxNamed = 4096

// metadataHub pushes brokers, topics and leaders to clients. It wakes only the clients that subscribed to what has
// changed, and encodes each change once for all of them.
type metadataHub struct {
	cfg      Config
	again    chan struct{} // capacity 1
	stop     chan struct{}
	stopOnce sync.Once
	done     chan struct{}
	full     fullMetadata

	mu      sync.Mutex // guards the following; taken before control.mu
	now     backend.Catalog
	brokers []byte                             // a frame with all of them; nil: to be encoded
	topics  map[string]*watchedTopic           // that a client named
	byID    map[protocol.TopicID]*watchedTopic // those of them that exist
	named   map[*control]struct{}              // clients that named their topics
	all     map[*control]bool                  // the others that subscribed; true: to changes
}

// watchedTopic is a topic that clients named. Guarded by metadataHub.mu.
type watchedTopic struct {
	name        string
	info        *wire.TopicInfo // nil: there is none
	frame       []byte          // its encoded metadata, or nil if that is stale
	subscribers map[*control]struct{}
}

func newMetadataHub(cfg Config) *metadataHub {
	h := &metadataHub{
		cfg:   cfg,
		again: make(chan struct{}, 1), stop: make(chan struct{}), done: make(chan struct{}),
		full:   fullMetadata{cfg: cfg},
		topics: make(map[string]*watchedTopic), byID: make(map[protocol.TopicID]*watchedTopic),
		named: make(map[*control]struct{}), all: make(map[*control]bool),
	}
	changes, leaders := cfg.Metadata.Changed(), cfg.Leaders.Follow()
	h.now = cfg.Metadata.Current()
	leaders.Take() // no client has subscribed yet
	go h.run(changes, leaders)
	return h
}

func (h *metadataHub) refresh() { wait.Signal(h.again) }

func (h *metadataHub) hasBroker(id protocol.BrokerID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.now.Brokers, func(b wire.BrokerInfo) bool { return b.ID == id })
}

func (h *metadataHub) close() {
	h.stopOnce.Do(func() { close(h.stop) })
	<-h.done
}

func (h *metadataHub) run(changes <-chan struct{}, leaders backend.LeaderChanges) {
	defer close(h.done)
	delay := time.NewTimer(0)
	defer delay.Stop()
	<-delay.C
	waits := false
	for {
		select {
		case <-leaders.Ready():
			h.pushLeaders(leaders.Take())
			continue
		case <-delay.C:
			waits = false
			changes = h.cfg.Metadata.Changed() // before reading, so that no change is missed
			h.update()
			continue
		case <-changes:
			changes = nil
		case <-h.again:
		case <-h.stop:
			return
		}
		if !waits {
			waits = true
			delay.Reset(backend.MetadataDelay)
		}
	}
}

// pushLeaders pushes leader changes.
func (h *metadataHub) pushLeaders(news []wire.Leader) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.all) > 0 {
		frames := appendLeaders(nil, news)
		for s := range h.all {
			if sees := s.topicFilter(); sees != nil {
				s.push(appendLeaders(nil, h.visibleLeaders(news, sees)))
				continue
			}
			s.push(frames)
		}
	}
	concerned := make(map[*watchedTopic][]wire.Leader)
	for _, l := range news {
		if t, ok := h.byID[l.Topic]; ok {
			concerned[t] = append(concerned[t], l)
		}
	}
	for t, leaders := range concerned {
		t.frame = nil
		t.push(appendLeaders(nil, leaders))
	}
}

// update pushes what has changed in the metadata.
func (h *metadataHub) update() {
	next := h.cfg.Metadata.Current()
	h.mu.Lock()
	old := h.now
	h.now = next
	h.full.stale.Store(true)
	if change := changedBrokers(&old, &next); change != nil {
		h.brokers = nil
		for _, t := range h.byID { // The leaders of sleeping partitions depend on the brokers.
			t.frame = nil
		}
		frame := wire.AppendFrame(nil, protocol.KindMetadataChange, change)
		for s := range h.named {
			s.push(frame)
		}
		h.pushAll(frame, nil)
	}
	var urgent []*watchedTopic
	next.Changes(old, func(name string, before, info *wire.TopicInfo) {
		t, named := h.topics[name]
		switch {
		case sameTopic(before, info):
			return
		case named:
			h.set(t, info)
		case len(h.all) > 0:
			t = &watchedTopic{name: name, info: info}
		default:
			return
		}
		frame := h.frame(t)
		t.push(frame)
		h.pushAll(frame, t)
		if !sameShape(before, info) {
			urgent = append(urgent, t)
		}
	})
	for s, changes := range h.all {
		if !changes {
			s.pushSnapshot()
		}
	}
	h.flushUrgent(urgent)
	h.mu.Unlock()
}

// flushUrgent sends changes to these topics without pacing. Relaying cannot make up for a late one: the client would
// route keys to the wrong partitions, or open a deleted topic instead of its successor. Called with mu held.
func (h *metadataHub) flushUrgent(topics []*watchedTopic) {
	if len(topics) == 0 {
		return
	}
	for _, t := range topics {
		for s := range t.subscribers {
			s.flushNow()
		}
	}
	for s := range h.all {
		s.flushNow()
	}
}

// visibleLeaders returns the leaders of topics that a client sees. Called with mu held.
func (h *metadataHub) visibleLeaders(news []wire.Leader, sees func(topic string) bool) []wire.Leader {
	return slices.DeleteFunc(slices.Clone(news), func(l wire.Leader) bool {
		t, known := h.cfg.Metadata.Topic(l.Topic)
		return !known || !sees(t.Name)
	})
}

// pushAll pushes a frame to the clients that subscribed to all changes. If the frame is about a topic, only the clients
// that may see that topic get it. Called with mu held.
func (h *metadataHub) pushAll(frame []byte, of *watchedTopic) {
	for s, changes := range h.all {
		if changes && (of == nil || s.sees(of.name)) {
			s.push(frame)
		}
	}
}

// push is called with metadataHub.mu held.
func (t *watchedTopic) push(frame []byte) {
	for s := range t.subscribers {
		s.push(frame)
	}
}

// set records the current state of a topic. Called with mu held.
func (h *metadataHub) set(t *watchedTopic, info *wire.TopicInfo) {
	if t.info != nil {
		delete(h.byID, t.info.ID)
	}
	if info != nil {
		h.byID[info.ID] = t
	}
	t.info, t.frame = info, nil
}

// frame returns the encoded metadata of a topic. Called with mu held.
func (h *metadataHub) frame(t *watchedTopic) []byte {
	if t.frame == nil {
		m := wire.MetadataChange{Version: h.now.Version}
		if t.info != nil {
			m.Topics = []wire.TopicInfo{h.cfg.Metadata.WithLeaders(t.info)}
		} else {
			m.GoneTopics = []string{t.name}
		}
		t.frame = wire.AppendFrame(nil, protocol.KindMetadataChange, &m)
	}
	return t.frame
}

// subscribe replaces a client's subscription, and pushes what the client does not have yet.
func (h *metadataHub) subscribe(s *control, m *wire.MetadataSubscribe) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !m.Changes || !m.Named || len(m.Topics) > maxNamed {
		h.forget(s)
		h.all[s] = m.Changes
		s.pushSnapshot()
		return
	}
	_, more := h.named[s]
	if !more {
		h.forget(s)
		h.named[s] = struct{}{}
		s.pushSnapshot()
	}
	slices.Sort(m.Topics)
	h.follow(s, slices.Compact(m.Topics), more)
}

// follow subscribes a client to the named topics, which must be sorted. more is true if the client has subscribed by
// name before. Called with mu held.
func (h *metadataHub) follow(s *control, names []string, more bool) {
	before := s.topics
	s.topics = make([]*watchedTopic, len(names))
	for i, name := range names {
		t, known := h.topics[name]
		switch {
		case !s.sees(name): // as if the topic did not exist
			t = &watchedTopic{name: name, subscribers: make(map[*control]struct{})}
		case !known:
			t = &watchedTopic{name: name, subscribers: make(map[*control]struct{})}
			h.topics[name] = t
			h.set(t, h.now.Topic(name))
		}
		s.topics[i] = t
		if _, known := t.subscribers[s]; known {
			continue
		}
		t.subscribers[s] = struct{}{}
		if more {
			s.push(h.frame(t))
		}
	}
	for _, t := range before {
		if i, named := slices.BinarySearch(names, t.name); !named || s.topics[i] != t {
			h.leave(t, s)
		}
	}
}

// resync pushes a new snapshot to a client whose rights have changed.
func (h *metadataHub) resync(s *control) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, named := h.named[s]; named {
		names := make([]string, len(s.topics))
		for i, t := range s.topics {
			names[i] = t.name
			h.leave(t, s)
		}
		s.topics = nil
		h.follow(s, names, false)
	} else if _, all := h.all[s]; !all {
		return
	}
	s.pushSnapshot()
}

// unsubscribe forgets a client that is gone.
func (h *metadataHub) unsubscribe(s *control) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.forget(s)
}

func (h *metadataHub) forget(s *control) {
	for _, t := range s.topics {
		h.leave(t, s)
	}
	s.topics = nil
	delete(h.named, s)
	delete(h.all, s)
}

func (h *metadataHub) leave(t *watchedTopic, s *control) {
	delete(t.subscribers, s)
	if len(t.subscribers) == 0 && h.topics[t.name] == t {
		h.set(t, nil)
		delete(h.topics, t.name)
	}
}

// first returns the frames of a client's initial snapshot.
func (h *metadataHub) first(s *control) [][]byte {
	if frames := h.firstNamed(s); frames != nil {
		return frames
	}
	if sees := s.topicFilter(); sees != nil {
		return [][]byte{wire.AppendFrame(nil, protocol.KindMetadata, h.cfg.Metadata.Select(&wire.MetadataRequest{}, sees))}
	}
	return h.full.frames()
}

// firstNamed is first for a client that named its topics, and returns nil for others.
func (h *metadataHub) firstNamed(s *control) [][]byte {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, named := h.named[s]; !named {
		return nil
	}
	if h.brokers == nil {
		m := wire.Metadata{Version: h.now.Version, Brokers: h.now.Brokers, Named: true}
		h.brokers = wire.AppendFrame(nil, protocol.KindMetadata, &m)
	}
	frames := [][]byte{h.brokers}
	for _, t := range s.topics {
		frames = append(frames, h.frame(t))
	}
	return frames
}
