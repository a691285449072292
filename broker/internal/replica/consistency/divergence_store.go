package consistency

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// evidence says why a local replica counts as diverged with respect to one peer. The file is a JSON array of these.
type evidence struct {
	Topic     protocol.TopicID   `json:"topic"`
	Partition protocol.Partition `json:"partition"`
	Peer      protocol.BrokerID  `json:"peer"`
	// Reported is set if this broker has no proof of its own, and the peer says that it has one.
	Reported bool      `json:"reported,omitempty"`
	Applied  uint64    `json:"applied"` // by the local replica then; agreement at an earlier index refutes nothing
	Reason   string    `json:"reason"`
	Since    time.Time `json:"since"`
}

// Divergence describes a local replica that must not be overwritten or copied.
type Divergence struct {
	TP      protocol.TopicPartition
	Brokers []protocol.BrokerID // whose replicas are proved to differ from this one; none if a peer only reported a difference
	Reason  string
}

// divergenceStore holds the evidence. It is safe for concurrent use, and only save waits for the disk.
type divergenceStore struct {
	fs      storefs.FS
	path    string
	log     *slog.Logger
	changed chan struct{} // has a token while the file is out of date

	mu        sync.RWMutex
	of        map[protocol.TopicPartition]map[protocol.BrokerID]evidence // no inner map is empty; guarded by mu
	forgotten map[protocol.TopicPartition]time.Time                      // when forget was called last; guarded by mu

	saving sync.Mutex
}

// openDivergenceStore reads the file. One that is damaged does not keep the broker down: the next comparison finds the evidence again.
func openDivergenceStore(fsys storefs.FS, path string, log *slog.Logger) *divergenceStore {
	l := &divergenceStore{
		fs: fsys, path: path, log: log, changed: make(chan struct{}, 1),
		of: map[protocol.TopicPartition]map[protocol.BrokerID]evidence{}, forgotten: map[protocol.TopicPartition]time.Time{},
	}
	var all []evidence
	b, err := l.fs.ReadAll(path)
	if err == nil {
		err = json.Unmarshal(b, &all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("the list of diverged replicas cannot be read; all replicas are compared again", "file", path, "error", err)
		return l
	}
	for _, e := range all {
		l.put(e)
	}
	return l
}

func (l *divergenceStore) save() error {
	l.saving.Lock()
	defer l.saving.Unlock()
	all := []evidence{}
	l.mu.RLock()
	for _, peers := range l.of {
		all = slices.AppendSeq(all, maps.Values(peers))
	}
	l.mu.RUnlock()
	b, err := json.Marshal(all)
	if err != nil {
		return err
	}
	return storefs.ReplaceFile(l.fs, l.path, append(b, '\n'), 0o600)
}

// record takes in the result of a comparison that began at the given time, and reports whether that changed anything.
func (l *divergenceStore) record(tp protocol.TopicPartition, peer protocol.BrokerID, v verdict, reported bool, applied uint64, began time.Time) bool {
	if v.Outcome.differs() {
		return l.prove(tp, peer, v.reason(tp), applied, began)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	old, had := l.of[tp][peer]
	refuted := v.Outcome >= samePrefix || v.Outcome == sameMilestone && v.Index >= old.Applied
	switch {
	case began.Before(l.forgotten[tp]), began.Before(old.Since):
		return false
	case had && !old.Reported && !refuted, reported && old.Reported, !reported && !had:
		return false
	case reported:
		l.put(evidence{
			Topic: tp.Topic, Partition: tp.Partition, Peer: peer, Reported: true, Since: time.Now(),
			Reason: fmt.Sprintf("broker %d has found a replica that differs from its own", peer),
		})
	default:
		l.drop(tp, peer)
	}
	wait.Signal(l.changed)
	return true
}

// prove records a proof that was obtained from the given time on, and reports whether it is news.
func (l *divergenceStore) prove(tp protocol.TopicPartition, peer protocol.BrokerID, reason string, applied uint64, began time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if old, had := l.of[tp][peer]; had && !old.Reported || began.Before(l.forgotten[tp]) {
		return false
	}
	l.put(evidence{Topic: tp.Topic, Partition: tp.Partition, Peer: peer, Applied: applied, Reason: reason, Since: time.Now()})
	l.log.Error("replicas differ; run `trunkline cluster diff`", "partition", tp.String(), "peer", uint64(peer), "reason", reason)
	wait.Signal(l.changed)
	return true
}

// put and drop are called with mu held.
func (l *divergenceStore) put(e evidence) {
	tp := protocol.TopicPartition{Topic: e.Topic, Partition: e.Partition}
	if l.of[tp] == nil {
		l.of[tp] = map[protocol.BrokerID]evidence{}
	}
	l.of[tp][e.Peer] = e
}

func (l *divergenceStore) drop(tp protocol.TopicPartition, peer protocol.BrokerID) {
	if delete(l.of[tp], peer); len(l.of[tp]) == 0 {
		delete(l.of, tp)
		l.log.Info("replicas no longer differ", "partition", tp.String())
	}
}

// retain drops the evidence about replicas that no longer exist.
func (l *divergenceStore) retain(exists func(protocol.TopicPartition, protocol.BrokerID) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for tp, peers := range l.of {
		for peer := range peers {
			if !exists(tp, peer) {
				l.drop(tp, peer)
				wait.Signal(l.changed)
			}
		}
	}
}

func (l *divergenceStore) forget(tp protocol.TopicPartition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.of, tp)
	l.forgotten[tp] = time.Now()
	wait.Signal(l.changed)
}

func (l *divergenceStore) holds(tp protocol.TopicPartition) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.of[tp] != nil
}

// proved reports whether this broker has a proof of its own (Inv4).
func (l *divergenceStore) proved(tp protocol.TopicPartition) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, e := range l.of[tp] {
		if !e.Reported {
			return true
		}
	}
	return false
}

// proof returns the reason if the replica of a peer is proved to differ.
func (l *divergenceStore) proof(tp protocol.TopicPartition, peer protocol.BrokerID) (reason string, ok bool) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	e, ok := l.of[tp][peer]
	return e.Reason, ok && !e.Reported
}

// list returns the divergences in the order of their partitions, so the metadata comes first.
func (l *divergenceStore) list() []Divergence {
	l.mu.RLock()
	defer l.mu.RUnlock()
	out := make([]Divergence, 0, len(l.of))
	for _, tp := range slices.SortedFunc(maps.Keys(l.of), comparePartitions) {
		d := Divergence{TP: tp}
		for _, peer := range slices.Sorted(maps.Keys(l.of[tp])) {
			e := l.of[tp][peer]
			if len(d.Brokers) == 0 {
				d.Reason = e.Reason
			}
			if !e.Reported {
				d.Brokers = append(d.Brokers, peer)
			}
		}
		out = append(out, d)
	}
	return out
}

func comparePartitions(a, b protocol.TopicPartition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}
