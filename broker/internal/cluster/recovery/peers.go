package recovery

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/protocol"
)

// A request is requestPrefix and a request in JSON; the answer is JSON too. The prefix is no topic's ID, and the request is longer than
// that of a repair, so a broker that does not know it refuses it.
var requestPrefix = []byte{0, 0, 0, 0, 0, 0, 0, 0, 16}

const (
	// answerTimeout bounds the work for one request, and askTimeout the wait for its answer.
	answerTimeout = 3 * time.Second
	askTimeout    = answerTimeout + 2*time.Second
)

// request asks for the state of a shard's replica, or with shard 0 for the replicas that are placed on the asking broker.
type request struct {
	Shard uint64                  `json:"shard"`
	TP    protocol.TopicPartition `json:"partition"`
	// After asks a leader to readmit the asking broker's replica in a higher term than this one. 0 only asks for the state.
	After uint64 `json:"after"`
	// Pair asks for answer.Paired and answer.Learner, which are costly.
	Pair bool `json:"pair,omitempty"`
	// Learner is what the replica that a move adds has answered.
	Learner raftnode.LearnerLog `json:"learner,omitzero"`
	// Voters asks a leader that readmits the replica for answer.Voters, unless it answers Paired.
	Voters bool `json:"voters,omitempty"`
	// Chosen asks for the replicas that the broker's own metadata places, although that may have no majority.
	Chosen bool `json:"chosen,omitempty"`
	// Order excludes the other fields.
	Order *order `json:"order,omitempty"`
}

type answer struct {
	Error string `json:"error,omitempty"`

	Running    bool   `json:"running,omitempty"`
	Fenced     bool   `json:"fenced,omitempty"`
	Votes      bool   `json:"votes,omitempty"`
	Empty      bool   `json:"empty,omitempty"`  // it has no entry yet, so it is no copy
	Paired     bool   `json:"paired,omitempty"` // see raftnode.Node.Paired
	Diverged   bool   `json:"diverged,omitempty"`
	Term       uint64 `json:"term,omitempty"`
	Leads      bool   `json:"leads,omitempty"`
	Readmitted bool   `json:"readmitted,omitempty"` // it leads in Term, which is above request.After

	Voters  []protocol.BrokerID `json:"voters,omitempty"`
	Learner raftnode.LearnerLog `json:"learner,omitzero"`
	Placed  []placed            `json:"placed,omitempty"`
	Report  report              `json:"report,omitzero"`
}

// placed is a partition that has a replica on some broker.
type placed struct {
	Shard uint64 `json:"shard"`
	controller.Local
	Voters []protocol.BrokerID `json:"voters"`
	// New says that the partition was created after the broker's data directory had replaced the previous one.
	New bool `json:"new,omitempty"`
}

// only reports whether a broker has the only voter.
func (p *placed) only(b protocol.BrokerID) bool { return len(p.Voters) == 1 && p.Voters[0] == b }

func placedOn(im *meta.Image, b protocol.BrokerID) []placed {
	var all []placed
	for _, t := range im.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if r, _, ok := p.Placed(b); ok {
				tp := protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(i)}
				all = append(all, placed{Shard: p.Shard, Local: controller.Local{TP: tp, Topic: t.Name, Replica: r.ReplicaID}, Voters: p.Brokers()})
			}
		}
	}
	return all
}

// Answer answers the request of another broker. ok is false if the request is not for this package.
func (m *Manager) Answer(ctx context.Context, from protocol.BrokerID, raw []byte) (reply []byte, ok bool) {
	raw, ok = bytes.CutPrefix(raw, requestPrefix)
	if !ok {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	var r request
	var a answer
	err := json.Unmarshal(raw, &r)
	switch {
	case err != nil:
	case r.Order != nil:
		a.Report, err = m.execute(ctx, r.Order)
	case r.Shard != 0:
		a = m.answerState(ctx, from, r)
	case r.Chosen && !m.parts.Replayed():
		err = errors.New("it is starting")
	case r.Chosen:
		a.Placed = placedOn(m.parts.Meta.Image(), from)
	default:
		a, err = m.answerPlaced(ctx, from)
	}
	if err != nil {
		a.Error = err.Error()
	}
	reply, _ = json.Marshal(a) // its types are plain
	return reply, true
}

// answerPlaced lists the replicas of another broker. Sync succeeds only while the metadata has a majority. The one of two voters has none
// without the other, so it answers Paired, with a list that may lack the newest changes.
func (m *Manager) answerPlaced(ctx context.Context, from protocol.BrokerID) (a answer, err error) {
	node := m.parts.Node
	if err = m.parts.Meta.Sync(ctx); err != nil {
		if a.Paired = m.parts.Replayed() && !node.Fenced(raftnode.MetaShard) && node.Paired(raftnode.MetaShard, from, raftnode.LearnerLog{}); !a.Paired {
			return a, err
		}
	}
	im := m.parts.Meta.Image()
	a.Placed = placedOn(im, from)
	if b, _ := im.Broker(from); !a.Paired { // Old metadata could describe an earlier replacement.
		for i, p := range a.Placed {
			a.Placed[i].New = b.ReplacedBefore(p.Shard)
		}
	}
	return a, nil
}

func (m *Manager) answerState(ctx context.Context, from protocol.BrokerID, r request) answer {
	node := m.parts.Node
	m.parts.Controller.WakeForRecovery(ctx, r.Shard, from)
	a := answer{Fenced: node.Fenced(r.Shard), Diverged: m.cfg.Diverged(r.TP)}
	if r.Pair {
		a.Paired, a.Learner = node.Paired(r.Shard, from, r.Learner), node.LearnerLog(r.Shard)
	}
	if l, _ := node.Leader(r.Shard); l.Self && r.After != 0 && !a.Fenced && !a.Diverged {
		term, err := node.Readmit(ctx, r.Shard, r.After)
		var members raftnode.Membership
		if err == nil && r.Voters && !a.Paired {
			members, err = node.Membership(ctx, r.Shard)
		}
		if err == nil {
			voters := slices.Collect(maps.Values(members.Voters))
			return answer{Running: true, Votes: true, Term: term, Leads: true, Readmitted: true, Paired: a.Paired, Voters: voters}
		}
		m.cfg.Log.Info("a replica was not readmitted yet", "shard", r.Shard, "error", err)
	}
	l, _ := node.Leader(r.Shard)
	a.Leads, a.Votes, a.Empty = l.Self, node.Votes(r.Shard), node.Empty(r.Shard)
	a.Term, a.Running = node.Term(r.Shard)
	return a
}

func (m *Manager) ask(ctx context.Context, to protocol.BrokerID, r request) (answer, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	body, _ := json.Marshal(r) // its types are plain
	reply, err := m.cfg.Ask(ctx, to, slices.Concat(requestPrefix, body))
	var a answer
	switch {
	case err != nil:
		return a, err
	case json.Unmarshal(reply, &a) != nil:
		return a, fmt.Errorf("broker %d is starting", to)
	case a.Error != "":
		return a, fmt.Errorf("broker %d: %s", to, a.Error)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.answered[to] = true
	return a, nil
}

// askPlaced returns the first answer of another broker that lists the replicas of this one; see answerPlaced.
func (m *Manager) askPlaced(ctx context.Context) (answer, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		answer
		err error
	}
	peers := m.cfg.Peers()
	results := make(chan result, len(peers))
	for _, b := range peers {
		go func() {
			a, err := m.ask(ctx, b, request{})
			results <- result{a, err}
		}()
	}
	errs := []error{errors.New("the other brokers have no majority for the metadata")}
	for range peers {
		r := <-results
		if r.err == nil {
			return r.answer, nil
		}
		errs = append(errs, r.err)
	}
	return answer{}, errors.Join(errs...)
}
