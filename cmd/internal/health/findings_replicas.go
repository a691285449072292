package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/cmd/internal/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// diverged finds partitions whose replicas differ. One broker's word is enough, because it reports only what was proved.
func (c *Facts) diverged() []Finding {
	var all []protocol.TopicPartition
	example, atLeast := "", ""
	for _, b := range c.answering() {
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
	return []Finding{ofCluster(Critical, "replicas_differ",
		fmt.Sprintf("Replicas differ in%s %s.%s What clients read depends on which broker leads.", atLeast, c.Names(slices.Compact(all)), example),
		"Do not remove or replace a broker: the minority may have the only copy of acknowledged records. `trunkline cluster diff` shows where the "+
			"copies differ, `trunkline topic export NAME --replica N` saves each side, and `trunkline cluster keep --broker N` chooses one "+
			"(docs/recovery.md#replicas-that-differ).")}
}

// recovering finds replicas whose files could not be trusted.
func (c *Facts) recovering() []Finding {
	var found []Finding
	for _, b := range c.answering() {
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
			return fmt.Sprintf(": %s. The reason for the first: %s.", c.Names(tps), strings.TrimSuffix(reason, "."))
		}
		if b.OfflineTotal > 0 {
			found = append(found, ofBroker(b.ID, Critical, "replica_offline",
				fmt.Sprintf("Broker %d has %s offline that cannot be re-created from other brokers%s", b.ID, phrase.Plural(b.OfflineTotal, "replica"), describe(true)),
				"Nothing was deleted. Start the brokers that have the other replicas. If there are none, or they are lost, see docs/recovery.md."))
		}
		if n := b.RecoveringTotal - b.OfflineTotal; n > 0 {
			found = append(found, ofBroker(b.ID, Warning, "replica_recovering",
				fmt.Sprintf("Broker %d is re-creating %s from other brokers%s", b.ID, phrase.Plural(n, "replica"), describe(false)),
				"This ends by itself. Do not stop other brokers until then, and check the disk of this one."))
		}
	}
	return found
}
