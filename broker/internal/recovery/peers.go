package recovery

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/meta"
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
}

type answer struct {
	Error string `json:"error,omitempty"`

	Running    bool   `json:"running,omitempty"`
	Fenced     bool   `json:"fenced,omitempty"`
	Diverged   bool   `json:"diverged,omitempty"`
	Term       uint64 `json:"term,omitempty"`
	Leads      bool   `json:"leads,omitempty"`
	Readmitted bool   `json:"readmitted,omitempty"` // it leads in Term, which is above request.After

	Placed []placed `json:"placed,omitempty"`
}

// placed is a partition that has a replica on some broker.
type placed struct {
	Shard uint64                  `json:"shard"`
	TP    protocol.TopicPartition `json:"partition"`
	Only  string                  `json:"only,omitempty"` // the topic's name, if that replica is the only voter
}

func placedOn(im *meta.Image, b protocol.BrokerID) []placed {
	var all []placed
	for _, t := range im.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if _, _, ok := p.Placed(b); !ok {
				continue
			}
			one := placed{Shard: p.Shard, TP: protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(i)}}
			if onlyVoter(p, b) {
				one.Only = t.Name
			}
			all = append(all, one)
		}
	}
	return all
}

func onlyVoter(p *meta.Partition, b protocol.BrokerID) bool {
	return slices.Equal(p.Brokers(), []protocol.BrokerID{b})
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
	case r.Shard != 0:
		a = m.answerState(ctx, r)
	default: // Sync succeeds only while the metadata has a majority, which does not include the broker that asks
		if err = m.parts.Meta.Sync(ctx); err == nil {
			a.Placed = placedOn(m.parts.Meta.Image(), from)
		}
	}
	if err != nil {
		a.Error = err.Error()
	}
	reply, _ = json.Marshal(a) // its types are plain
	return reply, true
}

func (m *Manager) answerState(ctx context.Context, r request) answer {
	node := m.parts.Node
	a := answer{Fenced: node.Fenced(r.Shard), Diverged: m.cfg.Diverged(r.TP)}
	if l, _ := node.Leader(r.Shard); l.Self && r.After != 0 && !a.Fenced && !a.Diverged {
		term, err := node.Readmit(ctx, r.Shard, r.After)
		if err == nil {
			return answer{Running: true, Term: term, Leads: true, Readmitted: true}
		}
		m.cfg.Log.Info("a replica was not readmitted yet", "shard", r.Shard, "error", err)
	}
	l, _ := node.Leader(r.Shard)
	a.Leads = l.Self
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
		return a, fmt.Errorf("broker %d is starting, or runs a release that cannot restore replicas", to)
	case a.Error != "":
		return a, fmt.Errorf("broker %d: %s", to, a.Error)
	}
	return a, nil
}

// askPlaced returns the replicas that the current metadata places on this broker, as the first other broker that knows lists them.
func (m *Manager) askPlaced(ctx context.Context) ([]placed, error) {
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
			return r.Placed, nil
		}
		errs = append(errs, r.err)
	}
	return nil, errors.Join(errs...)
}
