package clients

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// operationRate, in messages a second, is low enough that most workers are idle, so that a delayed message has no excuse.
	operationRate = 30
	// maxCalm bounds the time without faults after an operation, whatever the slack.
	maxCalm = 30 * time.Second

	// throttledRate is the workers' quota in bytes a second on each broker, about a quarter of what is published.
	throttledRate = 1 << 10
	// throttledBacklog is how many messages must pile up under the quota. Without it, about ten are waiting.
	throttledBacklog = 4 * operationRate
)

// operation is what an operator does to a work queue while leaders are killed.
type operation struct {
	run             func(*work, context.Context) error
	setUp, tearDown func(*work, context.Context) error // optional; they run before the first worker and after the last
	resends         bool
}

var (
	throttling = operation{run: (*work).throttle, setUp: (*work).createIdentities, tearDown: (*work).deleteIdentities}
	resending  = operation{run: (*work).resend, resends: true}
)

// operationScenario returns the scenario of an operation. Each injection must count at least as much as evidence says.
func operationScenario(name string, op operation, doc string, evidence map[string]float64) fault.Scenario {
	tally := "work_" + name
	row := fault.Scenario{
		Name: "work-" + name, Matrix: "39", Target: fault.Nobody, Steady: true, Hold: fault.Seconds(1, 2), Pace: calmPace, Patience: workLimit, Doc: doc,
		Must: []fault.Evidence{
			fault.AtLeast(2, tally+"_leader_kills"), fault.Some(tally + "_calm_ms"),
			fault.Some(tally + "_cancelled"), fault.Some(tally + "_rescheduled"), fault.Some(tally + "_removed"),
		},
		Fault: fault.Kind{Name: tally, New: func(s *fault.Stage) fault.Fault {
			w := newNamedWork(s, tally)
			w.operation = op
			return w
		}},
	}
	for _, counter := range slices.Sorted(maps.Keys(evidence)) {
		row.Must = append(row.Must, fault.AtLeast(evidence[counter], tally+"_"+counter))
	}
	return row
}

// operate runs the operation, and then waits until nothing has disturbed the queue for long enough that the idle check can fail.
func (w *work) operate(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, workLimit/2)
	defer cancel()
	if err := w.operation.run(w, limited); err != nil {
		return err
	}
	return fault.Await(limited, func() error {
		calm := w.history.timeline.calmFor()
		if calm < min(w.limits.Aftermath+2*w.limits.Bound, maxCalm) {
			return errors.New("the leaders keep changing")
		}
		w.Count("calm_ms", calm.Milliseconds())
		return nil
	})
}

// killLeader kills a leader of the topic and starts it again a second later. What an operation has changed must survive that.
func (w *work) killLeader(ctx context.Context) error {
	return w.outages.withoutLeader(ctx, w.topic, func() error { return testbed.Sleep(ctx, time.Second) })
}

// queueState returns the sum over all partitions of the subscription on a topic.
func (w *work) queueState(ctx context.Context, topic string) (sum client.QueueState, err error) {
	states, err := w.Admin().Subscriptions(ctx, topic)
	for _, s := range states {
		if q := s.Queue; q != nil {
			sum.Waiting, sum.Held, sum.Letters = sum.Waiting+q.Waiting, sum.Held+q.Held, sum.Letters+q.Letters
		}
	}
	return sum, err
}

// receiptsIdentity is the identity whose rights brokers use to write receipts.
const receiptsIdentity = "receipts"

// createIdentities gives the workers an identity named after the topic, and turns access control on, without which quotas do not apply.
// All other clients of the run have the operator's token.
func (w *work) createIdentities(ctx context.Context) (err error) {
	for name, rules := range map[string][]client.Rule{
		w.topic:          {{Role: protocol.RoleConsume, Topics: w.topic}, {Role: protocol.RolePublish, Topics: w.deadLetters()}},
		receiptsIdentity: {{Role: protocol.RolePublish, Topics: w.receipts()}},
	} {
		if _, err := w.Admin().ChangeIdentity(ctx, name, client.IdentityChange{Create: true, Grant: rules}); err != nil {
			return err
		}
	}
	if w.token, err = w.Admin().AddToken(ctx, w.topic, client.TokenSpec{Name: "workers"}); err != nil {
		return err
	}
	return w.Admin().SwitchAccess(ctx, true, false)
}

func (w *work) deleteIdentities(ctx context.Context) error {
	return errors.Join(w.Admin().SwitchAccess(ctx, false, false), w.Admin().DeleteIdentity(ctx, w.topic), w.Admin().DeleteIdentity(ctx, receiptsIdentity))
}

// throttle sets a quota on the workers until a backlog proves that it works, kills a leader, and lifts the quota while another leader is down.
// The quota lasts for more leases than leaders are killed, so that the model notices if waiting uses up attempts.
//
// Counts: backlog (messages that had piled up before the first kill).
func (w *work) throttle(ctx context.Context) error {
	defer w.history.timeline.disturb()()
	limit := func(bytes uint64) error {
		_, err := w.Admin().ChangeIdentity(ctx, w.topic, client.IdentityChange{Quota: &client.QuotaChange{BytesPerSecond: &bytes}})
		return err
	}
	if err := limit(throttledRate); err != nil {
		return err
	}
	if err := testbed.Sleep(ctx, 4*workLease); err != nil {
		return err
	}
	err := fault.Within(ctx, fault.RecoverLimit, func(ctx context.Context) error {
		q, err := w.queueState(ctx, w.topic)
		if err != nil {
			return err
		}
		if q.Open() < throttledBacklog {
			return fmt.Errorf("the quota does not throttle the workers: only %d messages are open", q.Open())
		}
		w.Count("backlog", int64(q.Open()))
		return nil
	})
	if err != nil {
		return err
	}
	if err := w.killLeader(ctx); err != nil {
		return err
	}
	return w.outages.withoutLeader(ctx, w.topic, func() error { return limit(0) })
}
