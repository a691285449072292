package console

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// brokerStates are the states that somebody can give a broker.
var brokerStates = map[string]protocol.BrokerState{
	"active": protocol.BrokerActive, "drained": protocol.BrokerDrained, "leaving": protocol.BrokerLeaving,
}

// brokerForm is a change of a broker.
type brokerForm struct {
	State string            `json:"state"`
	With  protocol.BrokerID `json:"with"` // that replaces one that leaves; 0: none
}

// check returns which broker is to get which state.
func (f brokerForm) check(broker string, brokers []client.BrokerStatus) (protocol.BrokerID, protocol.BrokerState, error) {
	n, err := strconv.ParseUint(broker, 10, 32)
	id := protocol.BrokerID(n)
	to, known := brokerStates[f.State]
	switch successor := health.Find(brokers, f.With); {
	case err != nil || id == 0:
		return 0, 0, badRequestf("%q is not a broker ID", broker)
	case !known:
		return 0, 0, badRequestf("state: %q is not active, drained or leaving", f.State)
	case health.Find(brokers, id) == nil:
		return 0, 0, protocol.Errorf(protocol.CodeNotFound, "there is no broker %d", id)
	case f.With == 0:
	case to != protocol.BrokerLeaving:
		return 0, 0, badRequestf("with: only a leaving broker can be replaced")
	case f.With == id:
		return 0, 0, badRequestf("a broker cannot replace itself: to keep the ID, start it with `seeds` and an empty data_dir")
	case successor == nil:
		return 0, 0, badRequestf("there is no broker %d yet: start it with an empty `data_dir` and `seeds`", f.With)
	case successor.Err != nil || successor.State != protocol.BrokerActive:
		return 0, 0, badRequestf("broker %d must be active and responding to replace another", f.With)
	}
	return id, to, nil
}

// preview says what a change of a broker would do.
type preview struct {
	Sentences []string `json:"sentences"`
}

func previewBroker(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	with, err := intParam(r, "with", 0)
	if err != nil {
		return nil, err
	}
	facts, err := health.Read(ctx, s.client.Admin())
	if err != nil {
		return nil, err
	}
	id, to, err := brokerForm{r.FormValue("state"), protocol.BrokerID(with)}.check(r.PathValue("broker"), facts.Brokers)
	if err != nil {
		return nil, err
	}
	out := preview{facts.Consequences(id, to)}
	if with != 0 {
		out.Sentences = append(out.Sentences, fmt.Sprintf("Broker %d is active and responding. Replicas are placed to balance the cluster, so some may go to other brokers.", with))
	}
	return out, nil
}

func changeBroker(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var form brokerForm
	if err := decodeBody(r, &form); err != nil {
		return nil, err
	}
	brokers, err := s.client.Admin().ClusterStatus(ctx)
	if err != nil {
		return nil, err
	}
	id, to, err := form.check(r.PathValue("broker"), brokers)
	if err != nil {
		return nil, err
	}
	return struct{}{}, s.client.Admin().SetBrokerState(ctx, id, to)
}

// moveList is what moves between brokers, and why.
type moveList struct {
	Moves   []moveRow `json:"moves"` // under way
	Next    []stepRow `json:"next"`  // in order
	LeftOut int       `json:"left_out"`
	Notes   []string  `json:"notes"` // what waits, and why
}

type moveRow struct {
	ID      uint64 `json:"id"`
	Text    string `json:"text"`
	Reason  string `json:"reason"`
	Step    string `json:"step"`
	Bytes   uint64 `json:"bytes"`
	Copied  uint64 `json:"bytes_copied"`
	SinceMS int64  `json:"since_ms"`
}

type stepRow struct {
	Text   string `json:"text"`
	Reason string `json:"reason"`
}

func listMoves(ctx context.Context, s *pooledClient, _ *http.Request) (any, error) {
	return cached(ctx, &s.cache, "moves", func(ctx context.Context) (*moveList, error) {
		plan, err := s.client.Admin().ClusterPlan(ctx)
		if err != nil {
			return nil, err
		}
		out := &moveList{Moves: []moveRow{}, Next: []stepRow{}, LeftOut: plan.LeftOut, Notes: append([]string{}, plan.Notes...)}
		for _, n := range plan.Next {
			out.Next = append(out.Next, stepRow{health.Step(n), n.Reason})
		}
		if len(plan.Moves) == 0 {
			return out, nil
		}
		topics, err := s.topics(ctx)
		names := map[protocol.TopicID]string{0: phrase.Metadata}
		for _, t := range topics {
			names[t.ID] = t.Name
		}
		for _, m := range plan.Moves {
			out.Moves = append(out.Moves, newMoveRow(m, names[m.Topic], s.client.Brokers()))
		}
		return out, err
	})
}

func newMoveRow(m client.MoveProgress, topic string, brokers []client.Broker) moveRow {
	step := client.PlannedStep{Action: "begin", Topic: topic, Partition: m.Partition, Add: m.Add, Remove: m.Remove}
	if m.Undo {
		step.Action = "undo"
	}
	return moveRow{m.ID, health.Step(step), moveReason(m.Move, brokers), m.Step, m.Bytes, m.Copied, m.Since.Milliseconds()}
}

// moveReason tells from the state of the cluster why a move is under way: the planner's own reason is not kept once it has begun.
func moveReason(m client.Move, brokers []client.Broker) string {
	if m.Undo {
		return "it cannot be finished, or is no longer needed"
	}
	for _, b := range brokers {
		switch {
		case b.ID == m.Remove && b.State == protocol.BrokerLeaving:
			return fmt.Sprintf("broker %d is leaving", b.ID)
		case b.ID == m.Remove && !b.Alive:
			return fmt.Sprintf("broker %d is not responding", b.ID)
		}
	}
	switch {
	case m.Remove == 0:
		return "it has too few replicas"
	case m.Add == 0:
		return "it has too many replicas"
	}
	return "that balances replicas across brokers and zones"
}
