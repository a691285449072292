package world

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/broker/sim/plan"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// finish waits until the cluster has recovered, lets well-behaved consumers drain every backlog, and reads everything.
func (w *world) finish() {
	time.Sleep(locked(w, w.history.Recovered) - w.now())
	w.performAll(plan.Plan{step("delete-rogue-topics")})
	ctx, cancel := context.WithCancel(w.ctx)
	var consumers sync.WaitGroup
	for _, s := range w.finalConsumers() {
		consumers.Go(func() { w.perform(ctx, s, true) })
	}
	if slices.ContainsFunc(w.knownTopics(), func(t *topic) bool { return w.settings(t).Limit > 0 }) {
		time.Sleep(2 * model.CleanUp) // A topic that was full must have room again.
	}
	w.performAll(w.probes())
	// The longest wait outlasts the lease of a worker that has vanished.
	for _, pause := range []time.Duration{2 * time.Second, 8 * time.Second, 25 * time.Second, 70 * time.Second} {
		w.performAll(w.reconnections())
		time.Sleep(pause)
		readAt := w.now()
		w.performAll(w.finalReads())
		w.performAll(plan.Plan{step("read-outputs"), step("read-events"), step("health")})
		pending := locked(w, func() []model.Violation {
			w.history.End = w.now()
			return model.Pending(&w.history)
		})
		if len(pending) > 0 {
			w.tracef("waiting for %v", pending[0])
		} else if !w.workedSince(readAt) { // The outputs of a job that ran during the reads may have been missed.
			break
		}
	}
	w.performAll(w.finalTraces())
	w.performAll(plan.Plan{step("verify"), step("inventory")})
	cancel()
	consumers.Wait()
}

// workedSince reports whether a worker has received a job since a time.
func (w *world) workedSince(since time.Duration) bool {
	return locked(w, func() bool {
		return slices.ContainsFunc(w.history.Consumers, func(r *model.Consumer) bool {
			return r.Role == model.Worker && len(r.Deliveries) > 0 && r.Deliveries[len(r.Deliveries)-1].From >= since
		})
	})
}

func (w *world) performAll(steps plan.Plan) {
	var all sync.WaitGroup
	for _, s := range steps {
		all.Go(func() { w.perform(w.ctx, s, true) })
	}
	all.Wait()
}

// finalStep returns a step of an application that has not misbehaved before.
func finalStep(verb, topic string, args ...string) plan.Step {
	return step(verb, append(args, "app="+tenantOf(topic)+"9", "topic="+topic)...)
}

// finalConsumers returns a consumer for each subscription that the plan may have created.
func (w *world) finalConsumers() plan.Plan {
	steps := map[string]plan.Step{}
	for _, s := range w.planned("subscribe", "work", "lease", "http-lease", "kafka-work", "kafka-move-work",
		"count", "window", "regroup", "tally", "sift", "kafka-consume", "kafka-copy") {
		final := finalStep(s.Verb, s.Text("topic"))
		if s.Verb == "work" || s.Verb == "lease" || s.Verb == "http-lease" || s.Verb == "kafka-work" || s.Verb == "kafka-move-work" {
			final = finalStep("work", s.Text("topic"), "concurrency=4")
		}
		if s.Verb == "work" && s.Has("group") {
			final.Args = append(final.Args, "group="+s.Text("group"))
		}
		steps[final.String()] = final
	}
	for _, tenant := range plan.Tenants {
		if slices.Contains(w.outputs, route(tenant)) {
			steps[tenant] = step("finish-forwarded", "app="+tenant+"9")
		}
	}
	return slices.Collect(maps.Values(steps))
}

func (w *world) knownTopics() []*topic {
	return locked(w, func() []*topic { return slices.Collect(maps.Values(w.topics)) })
}

// probes returns a write to each topic through each protocol. Their key is not one of the plan's.
func (w *world) probes() (steps plan.Plan) {
	for _, t := range w.knownTopics() {
		if t.Compacted {
			steps = append(steps, finalStep("put", t.Name, "key=k4"), finalStep("lock", t.Name))
			continue
		}
		steps = append(steps, finalStep("publish", t.Name, "key=k4"), finalStep("kafka-produce", t.Name, "key=k5"))
		if t.Tenant != "quiet" {
			steps = append(steps, finalStep("mqtt-publish", t.Name, "key=k6", "qos=1"))
		}
	}
	return steps
}

func (w *world) reconnections() (steps plan.Plan) {
	for _, name := range locked(w, func() []string { return slices.Collect(maps.Keys(w.devices)) }) {
		steps = append(steps, step("mqtt-connect", "app="+name))
	}
	return steps
}

func (w *world) finalReads() (steps plan.Plan) {
	for _, t := range w.knownTopics() {
		steps = append(steps, finalStep("read", t.Name), finalStep("kafka-read", t.Name))
		if !t.Compacted && t.Tenant != "quiet" {
			steps = append(steps, finalStep("mqtt-retained", t.Name))
		}
		if t.Compacted {
			steps = append(steps, finalStep("list", t.Name), finalStep("get-object", t.Name),
				finalStep("get", t.Name, "key=k1"), finalStep("get", t.Name, "key=k2"), finalStep("get", t.Name, "key=k3"))
		}
	}
	return steps
}

// readOutputs reads the forwarded jobs, then the receipts, and then the dead letters, which are sent before those.
func (c *call) readOutputs() error {
	var receipts, letters []model.Receipt
	var results []model.Result
	forwarded := map[client.MessageID]int{}
	if err := c.readSkipped(); err != nil {
		return err
	}
	for _, name := range c.outputsToRead() {
		err := c.scan(c.operator, name, func(m *client.Message) {
			var result model.Result
			outcome, ok := client.ParseJobOutcome(m)
			t := c.world.topic(outcome.Topic)
			endedAt := client.MessageID{Topic: outcome.TopicID, Partition: outcome.Partition, Offset: outcome.Offset}
			receipt := model.Receipt{
				Topic: outcome.Topic, Group: outcome.Subscription, Outcome: outcome.Outcome,
				Place: model.Place{Partition: int(outcome.Partition), Offset: int64(outcome.Offset)},
				ID:    outcome.ID().String(), Time: m.Timestamp.Sub(c.began), Forwarded: forwarded[endedAt], Reference: referenceOf(m),
			}
			switch {
			case name == route(tenantOf(name)):
				forwarded[m.ID()] = c.identify(m.Value, false)
			case receipt.Forwarded != 0:
				receipts = append(receipts, receipt)
			case string(m.Key) == resultKey && json.Unmarshal(m.Value, &result) == nil:
				results = append(results, result)
			case !ok || t == nil || outcome.TopicID != locked(c.world, func() any { return t.id }):
			case name == deadLetters(t.Tenant), name == protocol.DefaultDeadLetterTopic(t.Name):
				letters = append(letters, receipt)
			default:
				receipts = append(receipts, receipt)
			}
		})
		neverNeeded := !slices.Contains(c.outputs, name) && errors.Is(err, client.ErrTopicNotFound)
		if err != nil && !neverNeeded {
			return err
		}
	}
	c.tracef("receipts %v, dead letters %v, results %v", receipts, letters, results)
	c.update(func() { c.history.Receipts, c.history.DeadLetters, c.history.Results = receipts, letters, results })
	return nil
}

// outputsToRead ends with the default dead-letter topics, which exist only once a job has failed.
func (w *world) outputsToRead() []string {
	names := slices.Clone(w.outputs)
	slices.Reverse(names)
	for _, t := range w.knownTopics() {
		if !t.Compacted {
			names = append(names, protocol.DefaultDeadLetterTopic(t.Name))
		}
	}
	return names
}

// verify has the brokers compare all their replicas.
func (c *call) verify() error {
	return c.administer(func(ctx context.Context) error {
		v, err := c.operator.Admin().VerifyReplicas(ctx, "")
		if err != nil {
			return err
		}
		for _, p := range v.Partitions {
			for _, r := range p.Replicas {
				if r.Diverged || slices.ContainsFunc(r.Peers, func(p client.PeerComparison) bool { return p.Result == client.ReplicasDiffer }) {
					c.report("replicas-differ", "partition %d of topic %d: %+v", p.Partition, p.Topic, r)
				}
			}
		}
		return nil
	})
}
