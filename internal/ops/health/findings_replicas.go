package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// diverged finds partitions whose replicas differ. One broker's word is enough, because it reports only what was proved.
func (c *Snapshot) diverged() []Finding {
	var all []protocol.TopicPartition
	example, atLeast := "", ""
	for _, b := range c.responding() {
		if b.DivergedTotal > len(b.Diverged) {
			atLeast = " at least"
		}
		for _, d := range b.Diverged {
			tp := protocol.TopicPartition{Topic: d.Topic, Partition: d.Partition}
			all = append(all, tp)
			if example == "" && len(d.Brokers) > 0 {
				example = fmt.Sprintf(" Broker %d compared %s with %s: %s.", b.ID, c.Names([]protocol.TopicPartition{tp}), phrase.Brokers(d.Brokers), d.Reason)
			}
		}
	}
	if len(all) == 0 {
		return nil
	}
	slices.SortFunc(all, func(a, b protocol.TopicPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return []Finding{clusterFinding(Critical, "replicas_differ",
		fmt.Sprintf("Replicas differ in%s %s.%s What clients read depends on which broker leads.", atLeast, c.Names(slices.Compact(all)), example),
		"Do not remove or replace a broker: the minority may have the only copy of acknowledged records. `trunkline cluster diff` shows where the "+
			"copies differ, `trunkline topic export NAME --replica N` saves each side, and `trunkline cluster keep --broker N` chooses one "+
			"(docs/recovery.md#replicas-that-differ).").affecting(c.topicsOf(all))}
}

// recovering finds replicas whose files could not be trusted.
func (c *Snapshot) recovering() []Finding {
	var found []Finding
	for _, b := range c.responding() {
		describe := func(offline bool) string {
			var tps []protocol.TopicPartition
			reason := ""
			for _, r := range b.Recovering {
				if r.Offline == offline {
					tps, reason = append(tps, protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}), cmp.Or(reason, r.Reason)
				}
			}
			if len(tps) == 0 {
				return "."
			}
			return fmt.Sprintf(": %s. The reason for the first is: %s.", c.Names(tps), strings.TrimSuffix(reason, "."))
		}
		if b.OfflineTotal > 0 {
			found = append(found, brokerFinding(b.ID, Critical, "replica_offline",
				fmt.Sprintf("Broker %d has %s offline that cannot be re-created from other brokers%s", b.ID, phrase.Plural(b.OfflineTotal, "replica"), describe(true)),
				c.offlineAdvice(&b)))
		}
		if n := b.RecoveringTotal - b.OfflineTotal; n > 0 {
			toDo := "Recovery is automatic. Do not stop other brokers until it has finished"
			if slices.ContainsFunc(b.Recovering, func(r client.RecoveringReplica) bool {
				return !r.Offline && !strings.HasPrefix(r.Reason, wire.ReasonDiscarded)
			}) {
				toDo += ", and check this broker's disk"
			}
			found = append(found, brokerFinding(b.ID, Warning, "replica_recovering",
				fmt.Sprintf("Broker %d is re-creating %s from other brokers%s", b.ID, phrase.Plural(n, "replica"), describe(false)), toDo+"."))
		}
	}
	return found
}

// offlineAdvice says what to do about the offline replicas of a broker, which depends on where their other replicas are.
func (c *Snapshot) offlineAdvice(b *client.BrokerStatus) string {
	var down, only, running bool
	for _, r := range b.Recovering {
		switch replicas := c.replicasOf(protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}); {
		case !r.Offline:
		case len(replicas) == 1:
			only = true
		case slices.ContainsFunc(replicas, func(id protocol.BrokerID) bool { return !c.alive(id) }):
			down = true
		default:
			running = true
		}
	}
	advice := "Nothing was deleted."
	if down {
		advice += " Start the brokers that have the other replicas."
	}
	if running {
		advice += " Where the other brokers are running, `trunkline cluster diff` shows the copies, and `trunkline cluster keep` chooses an intact one. " +
			"If lost disks have left none, stop their brokers and run `trunkline cluster recover`."
	}
	if only {
		advice += " If the only copy is damaged, salvage it. If it is outdated, `trunkline cluster keep` accepts it. " +
			"If its disk is lost, export the other partitions and re-create the topic."
	}
	return advice + " See docs/recovery.md."
}

// replicasOf returns the brokers that have a partition, or that vote on the metadata.
func (c *Snapshot) replicasOf(tp protocol.TopicPartition) []protocol.BrokerID {
	if tp.Topic == 0 {
		return c.voters()
	}
	for _, t := range c.Topics {
		if t.ID == tp.Topic && int(tp.Partition) < len(t.Partitions) {
			return t.Partitions[tp.Partition].Replicas
		}
	}
	return nil
}
