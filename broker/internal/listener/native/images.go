package native

import (
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// imageDelay is how long changes of the metadata are collected before clients are told. Leader changes do not wait for it.
const imageDelay = 20 * time.Millisecond

// maxNamed bounds the topics that a client may name. Who names more is told of all.
const maxNamed = 4096

// imageHub tells clients of brokers, topics and leaders. It wakes only those that asked for what has changed, and whatever it tells is
// encoded once for all of them.
type imageHub struct {
	cfg      Config
	changed  func()        // called after each new version
	again    chan struct{} // capacity 1
	stop     chan struct{}
	stopOnce sync.Once
	done     chan struct{}
	whole    wholeImage

	mu      sync.Mutex // guards the following; taken before control.mu
	now     wire.Metadata
	brokers []byte                          // a frame with all of them; nil: to be encoded
	topics  map[string]*topicNews           // that a client named
	byID    map[protocol.TopicID]*topicNews // those of them that exist
	named   map[*control]struct{}           // clients that named their topics
	all     map[*control]bool               // the others that subscribed; true: to changes
}

// topicNews is a topic that clients named. Guarded by imageHub.mu.
type topicNews struct {
	name  string
	info  *wire.TopicInfo // nil: there is none
	frame []byte          // what is to be told of it; nil: to be encoded
	by    map[*control]struct{}
}

func newImageHub(cfg Config, changed func()) *imageHub {
	h := &imageHub{
		cfg: cfg, changed: changed,
		again: make(chan struct{}, 1), stop: make(chan struct{}), done: make(chan struct{}),
		whole:  wholeImage{cfg: cfg},
		topics: make(map[string]*topicNews), byID: make(map[protocol.TopicID]*topicNews),
		named: make(map[*control]struct{}), all: make(map[*control]bool),
	}
	changes, leaders := cfg.Meta.Changed(), cfg.Leaders.Follow()
	h.now = metadataNow(&cfg)
	leaders.Take() // nobody has subscribed yet
	go h.run(changes, leaders)
	return h
}

func (h *imageHub) refresh() {
	select {
	case h.again <- struct{}{}:
	default:
	}
}

func (h *imageHub) hasBroker(id protocol.BrokerID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.now.Brokers, func(b wire.BrokerInfo) bool { return b.ID == id })
}

func (h *imageHub) close() {
	h.stopOnce.Do(func() { close(h.stop) })
	<-h.done
}

func (h *imageHub) run(changes <-chan struct{}, leaders backend.LeaderChanges) {
	defer close(h.done)
	delay := time.NewTimer(0)
	defer delay.Stop()
	<-delay.C
	waits := false
	for {
		select {
		case <-leaders.Ready():
			h.lead(leaders.Take())
			continue
		case <-delay.C:
			waits = false
			changes = h.cfg.Meta.Changed() // before the look, so that no change falls between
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
			delay.Reset(imageDelay)
		}
	}
}

// lead passes leaders on.
func (h *imageHub) lead(news []wire.Leader) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.all) > 0 {
		frames := appendLeaders(nil, news)
		for s := range h.all {
			if sees := s.eyes(); sees != nil {
				s.tell(appendLeaders(nil, h.seen(news, sees)))
				continue
			}
			s.tell(frames)
		}
	}
	concerned := make(map[*topicNews][]wire.Leader)
	for _, l := range news {
		if t, ok := h.byID[l.Topic]; ok {
			concerned[t] = append(concerned[t], l)
		}
	}
	for t, leaders := range concerned {
		t.frame = nil
		t.tell(appendLeaders(nil, leaders))
	}
}

// update tells what is new in the metadata.
func (h *imageHub) update() {
	next := metadataNow(&h.cfg)
	h.mu.Lock()
	old := h.now
	h.now = next
	h.whole.stale.Store(true)
	if change := changedBrokers(&old, &next); change != nil {
		h.brokers = nil
		frame := wire.AppendFrame(nil, protocol.KindMetadataChange, change)
		for s := range h.named {
			s.tell(frame)
		}
		h.tellAll(frame, nil)
	}
	var urgent []*topicNews
	changedTopics(old.Topics, next.Topics, func(name string, info *wire.TopicInfo) {
		t, named := h.topics[name]
		switch {
		case named:
			h.set(t, info)
		case len(h.all) > 0:
			t = &topicNews{name: name, info: info}
		default:
			return
		}
		frame := h.frame(t)
		t.tell(frame)
		h.tellAll(frame, t)
		if !alike(findTopic(old.Topics, name), info) {
			urgent = append(urgent, t)
		}
	})
	for s, changes := range h.all {
		if !changes {
			s.beginAgain()
		}
	}
	h.hurry(urgent)
	h.mu.Unlock()
	if next.Version != old.Version {
		h.changed()
	}
}

// hurry lets nobody wait for a round who was told of these topics. No relay makes up for that news: without it a client gives keys to the wrong
// partitions, or opens a topic that was deleted in place of the one that has its name. Called with mu held.
func (h *imageHub) hurry(topics []*topicNews) {
	if len(topics) == 0 {
		return
	}
	for _, t := range topics {
		for s := range t.by {
			s.attend()
		}
	}
	for s := range h.all {
		s.attend()
	}
}

// seen returns the leaders of topics that a client sees. Called with mu held.
func (h *imageHub) seen(news []wire.Leader, sees func(topic string) bool) []wire.Leader {
	return slices.DeleteFunc(slices.Clone(news), func(l wire.Leader) bool {
		t, known := h.cfg.Meta.Topic(l.Topic)
		return !known || !sees(t.Name)
	})
}

// tellAll tells those who subscribed to changes of everything; of a topic, if it is one, only those who see it. Called with mu held.
func (h *imageHub) tellAll(frame []byte, of *topicNews) {
	for s, changes := range h.all {
		if changes && (of == nil || s.sees(of.name)) {
			s.tell(frame)
		}
	}
}

// tell is called with imageHub.mu held.
func (t *topicNews) tell(frame []byte) {
	for s := range t.by {
		s.tell(frame)
	}
}

// set notes what a topic is now. Called with mu held.
func (h *imageHub) set(t *topicNews, info *wire.TopicInfo) {
	if t.info != nil {
		delete(h.byID, t.info.ID)
	}
	if info != nil {
		h.byID[info.ID] = t
	}
	t.info, t.frame = info, nil
}

// frame returns what is to be told of a topic. Called with mu held.
func (h *imageHub) frame(t *topicNews) []byte {
	if t.frame == nil {
		m := wire.MetadataChange{Version: h.now.Version}
		if t.info != nil {
			m.Topics = []wire.TopicInfo{withLeaders(&h.cfg, t.info)}
		} else {
			m.GoneTopics = []string{t.name}
		}
		t.frame = wire.AppendFrame(nil, protocol.KindMetadataChange, &m)
	}
	return t.frame
}

// subscribe notes what a client wants to be told from now on, and has it told what is new to it.
func (h *imageHub) subscribe(s *control, m *wire.MetadataSubscribe) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !m.Changes || !m.Named || len(m.Topics) > maxNamed {
		h.forget(s)
		h.all[s] = m.Changes
		s.beginAgain()
		return
	}
	_, more := h.named[s]
	if !more {
		h.forget(s)
		h.named[s] = struct{}{}
		s.beginAgain()
	}
	slices.Sort(m.Topics)
	h.follow(s, slices.Compact(m.Topics), more)
}

// follow has a client told of the topics with these names, which are in order, from now on. more: it has been told of others before. Called
// with mu held.
func (h *imageHub) follow(s *control, names []string, more bool) {
	before := s.topics
	s.topics = make([]*topicNews, len(names))
	for i, name := range names {
		t, known := h.topics[name]
		switch {
		case !s.sees(name): // as if there were none
			t = &topicNews{name: name, by: make(map[*control]struct{})}
		case !known:
			t = &topicNews{name: name, by: make(map[*control]struct{})}
			h.topics[name] = t
			h.set(t, findTopic(h.now.Topics, name))
		}
		s.topics[i] = t
		if _, known := t.by[s]; known {
			continue
		}
		t.by[s] = struct{}{}
		if more {
			s.tell(h.frame(t))
		}
	}
	for _, t := range before {
		if i, named := slices.BinarySearch(names, t.name); !named || s.topics[i] != t {
			h.leave(t, s)
		}
	}
}

// review has a client told everything again that it sees now: its rights have changed.
func (h *imageHub) review(s *control) {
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
	s.beginAgain()
}

// unsubscribe forgets a client that is gone.
func (h *imageHub) unsubscribe(s *control) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.forget(s)
}

func (h *imageHub) forget(s *control) {
	for _, t := range s.topics {
		h.leave(t, s)
	}
	s.topics = nil
	delete(h.named, s)
	delete(h.all, s)
}

func (h *imageHub) leave(t *topicNews, s *control) {
	delete(t.by, s)
	if len(t.by) == 0 && h.topics[t.name] == t {
		h.set(t, nil)
		delete(h.topics, t.name)
	}
}

// first returns the frames that a client is told at the beginning.
func (h *imageHub) first(s *control) [][]byte {
	if frames := h.firstNamed(s); frames != nil {
		return frames
	}
	if sees := s.eyes(); sees != nil {
		return [][]byte{wire.AppendFrame(nil, protocol.KindMetadata, newestMetadata(&h.cfg, &wire.MetadataRequest{}, sees))}
	}
	return h.whole.frames()
}

// firstNamed is first for a client that named its topics, and returns nil for others.
func (h *imageHub) firstNamed(s *control) [][]byte {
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
