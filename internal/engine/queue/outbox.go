package queue

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// route is a kind of output and its destination. Dead letters have no destination here, because they follow the policy.
type route struct {
	kind state.Outputs
	to   string
}

// outbox holds the messages that wait for one route, in the order in which they ended. A message stays until its output
// has arrived. Outboxes take turns, so a destination that cannot be written to delays no other.
type outbox struct {
	route
	items []*item
}

// routeOf returns the route of a message's next output.
func (q *queue) routeOf(i *item) route {
	switch {
	case i.outputs&state.DeadLetter != 0 && i.wouldLoop:
		return detourRoute
	case i.outputs&state.DeadLetter != 0:
		return deadLetterRoute
	case i.outputs&state.Forward != 0:
		to, _ := splitForward(q.st.Reason(i.offset))
		return route{state.Forward, to}
	}
	return route{state.Receipt, i.receiptTo}
}

// fillOutboxes moves the messages that have ended into their outboxes.
func (q *queue) fillOutboxes() {
	o := &q.outboxes
	if o.byRoute == nil {
		o.byRoute, o.throttled = map[route]*outbox{}, map[string]time.Time{}
	}
	for _, i := range o.unrouted {
		r := q.routeOf(i)
		if o.byRoute[r] == nil {
			o.byRoute[r] = &outbox{route: r}
			o.ready, o.changed = append(o.ready, o.byRoute[r]), true
		}
		o.byRoute[r].items = append(o.byRoute[r].items, i)
	}
	o.unrouted = nil
}

// nextBatch returns what an outbox has to publish or to drop now. If that is nothing, it deletes or pauses the outbox.
func (q *queue) nextBatch(box *outbox) *admission {
	o := &q.outboxes
	box.items = slices.DeleteFunc(box.items, func(i *item) bool { return i.state != statePublishing || i.outputs&box.kind == 0 })
	if len(box.items) == 0 {
		q.setRouteError(box.route, nil)
		delete(o.byRoute, box.route)
		if len(o.byRoute) == 0 {
			clear(o.throttled)
		}
		return nil
	}
	a := q.admit(box)
	if len(a.entries)+len(a.dropped) > 0 {
		return a
	}
	q.setRouteError(box.route, a.refused)
	if a.refused != nil {
		q.reportDelay(a.refused)
	}
	q.pauseOutbox(box, a.retry)
	return nil
}

// pauseOutbox gives an outbox that is not in ready its next turn after a while.
func (q *queue) pauseOutbox(box *outbox, d time.Duration) {
	ctx := q.outboxes.ctx
	time.AfterFunc(d, func() {
		q.submit(func() {
			if ctx.Err() == nil {
				q.outboxes.ready, q.outboxes.changed = append(q.outboxes.ready, box), true
			}
		})
	})
}

// setRouteError records why a route cannot be published to, or clears that if err is nil. The status shows an
// error for as long as any route has one, so that success on another route does not hide it.
func (q *queue) setRouteError(r route, err error) {
	o := &q.outboxes
	if err == nil {
		delete(o.errors, r)
	} else {
		if o.errors == nil {
			o.errors = map[route]error{}
		}
		o.errors[r] = err
	}
	for _, err = range o.errors {
		break
	}
	q.setPublishError(err)
}

// reportDelay counts and logs a failed attempt to publish.
func (q *queue) reportDelay(err error) {
	q.m.metrics.outputs.WithLabelValues("delayed").Inc()
	q.m.delayedLog.Do(func() {
		q.m.cfg.Log.Warn("dead letters or receipts are delayed", "partition", q.tp, "subscription", q.s.key.name, "error", err)
	})
}

// outboxSet holds the outputs of messages that have ended. Each batch is committed to the
// state with its sequence number before it is sent, and this leader or the next resends it until it is acknowledged, so
// it arrives exactly once.
type outboxSet struct {
	pending   int     // messages whose outputs are not published yet
	exhausted bool    // dead letters or forwards have used up their share of the broker's pool
	unrouted  []*item // have ended, and are in no outbox yet
	byRoute   map[route]*outbox
	ready     []*outbox            // those that are neither paused nor in a transfer, in the order of their turns
	throttled map[string]time.Time // until when an identity waits for its quota
	errors    map[route]error

	transfers  map[protocol.TopicID]*transfer
	changed    bool                // another transfer may be able to start
	activation protocol.Activation // of the subscription; a deletion starts new sequences
	ctx        context.Context
	cancel     context.CancelFunc
}

// addOutputs queues the outputs of a message that has ended.
func (q *queue) addOutputs(i *item, outputs state.Outputs) {
	i.state, i.outputs = statePublishing, outputs
	q.outboxes.unrouted = append(q.outboxes.unrouted, i)
	q.chargeOutput(i)
}
