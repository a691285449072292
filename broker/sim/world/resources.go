package world

import (
	"context"
	"maps"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/broker/sim/model"
)

// clientGauges count what brokers hold for clients. The operator's idle connection counts in none of them.
var clientGauges = []string{
	"trunkline_kafka_connections", "trunkline_mqtt_connections", "trunkline_relay_streams", "trunkline_partition_pending_operations",
	"trunkline_feed_consumers", "trunkline_feed_members", "trunkline_feed_active_consumers", "trunkline_feed_filter_streams",
	"trunkline_queue_workers", "trunkline_keys_streams", "trunkline_transaction_open",
}

// budgetUsed begins the name of a budget's gauge.
const budgetUsed = "the use of the budget "

// replicaCharge is what the manual says a replica takes of the budget objects.
const replicaCharge = 128 << 10

// lastingBudget matches the budgets of what outlasts the applications: caches, stored state, and the connections of the
// operator and the brokers. Every other budget must return to zero.
var lastingBudget = regexp.MustCompile(`_cache$|^(kafka_groups|transactional_ids|connections|connection_memory|sockets|awake_replicas)$`)

// servesClient matches the stack of a goroutine that exists for a connection of Kafka or MQTT, or for a native stream.
var servesClient = regexp.MustCompile(`listener/(kafka|mqtt)\.\(\*conn\)|listener/native\.\(\*(produceStream|\w+Recipient)\)|backend\.\(\*(Producer|Consumer|Worker)`)

// checkReleased ends all applications and deletes all topics, after which the brokers must hold nothing for them.
func (w *world) checkReleased() {
	for _, a := range locked(w, func() []*app { return slices.Collect(maps.Values(w.apps)) }) {
		a.kill()
	}
	for _, n := range w.liveNodes() {
		n.process.Load().closeAPI() // It would keep its clients for another minute.
	}
	time.Sleep(time.Second)
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	topics, err := w.operator.Admin().ListTopics(ctx)
	for _, t := range slices.Backward(topics) { // A topic takes its default dead-letter topic, whose name is later, with it.
		if err == nil && !t.Internal() {
			err = w.deleteTopic(ctx, w.operator.Admin(), t.Name)
		}
	}
	if err != nil {
		w.report("not-released", "the topics cannot be deleted: %v", err)
		return
	}
	var held []model.Violation
	for _, pause := range []time.Duration{time.Second, 5 * time.Second, 30 * time.Second, 2 * time.Minute} {
		time.Sleep(pause)
		if held = model.CheckReleased(w.resources()); len(held) == 0 {
			return
		}
	}
	w.update(func() { w.violations = append(w.violations, held...) })
}

func (w *world) resources() model.Resources {
	r := model.Resources{Gauges: map[string]float64{}}
	for _, n := range w.liveNodes() {
		p := n.process.Load()
		gauges := w.gather(p)
		replicas := gauges["trunkline_controller_replicas"]
		r.Replicas += int(replicas)
		gauges[budgetUsed+"objects"] -= replicas * replicaCharge // The internal topics stay.
		r.Directories += len(storefs.Glob(p.disk, dataDir+"/partitions", "[0-9]*"))
		for name, value := range gauges {
			budget, isBudget := strings.CutPrefix(name, budgetUsed)
			if slices.Contains(clientGauges, name) || isBudget && !lastingBudget.MatchString(budget) {
				r.Gauges[name] += value
			}
		}
	}
	stacks := make([]byte, 16<<20)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		if servesClient.MatchString(stack) {
			r.Goroutines = append(r.Goroutines, strings.Join(strings.Fields(stack), " "))
		}
	}
	return r
}

// gather returns the sum of each gauge of a broker, and notes the kinds of requests that it has served, and its error codes.
func (w *world) gather(p *process) map[string]float64 {
	gauges := map[string]float64{}
	families, _ := p.metrics.Gather() // It returns all that it could collect.
	for _, f := range families {
		for _, m := range f.GetMetric() {
			gauges[f.GetName()] += m.GetGauge().GetValue()
			if f.GetName() == "trunkline_budget_used" {
				gauges[budgetUsed+m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
			}
			if strings.HasSuffix(f.GetName(), "_request_seconds") && m.GetHistogram().GetSampleCount() > 0 {
				w.update(func() { w.requests[m.GetLabel()[0].GetValue()] = true })
			}
			if strings.HasSuffix(f.GetName(), "_errors_total") && m.GetCounter().GetValue() > 0 && len(m.GetLabel()) > 0 {
				w.update(func() { w.reached[m.GetLabel()[0].GetValue()] = true })
			}
		}
	}
	return gauges
}

func (w *world) servedRequests() []string { return slices.Sorted(maps.Keys(w.requests)) }
