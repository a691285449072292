package health

import (
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// kafkaAddresses finds brokers that Kafka clients cannot reach although they can reach others. Such a broker is
// otherwise healthy, so it keeps its leaderships, and the clients see only retriable errors.
func (c *Snapshot) kafkaAddresses() []Finding {
	byAddress := map[string][]protocol.BrokerID{}
	for _, b := range c.responding() {
		if b.State == protocol.BrokerActive {
			byAddress[b.Kafka] = append(byAddress[b.Kafka], b.ID)
		}
	}
	var found []Finding
	for _, address := range slices.Sorted(maps.Keys(byAddress)) {
		switch ids := byAddress[address]; {
		case address == "" && len(byAddress) > 1:
			found = append(found, clusterFinding(Warning, "kafka_listener_missing",
				fmt.Sprintf("The Kafka listener is enabled in this cluster, but not on %s. Kafka clients cannot use the partitions and groups "+
					"that such a broker leads.", phrase.Brokers(ids)),
				"Set kafka.listen on every broker, and restart those that lack it."))
		case address != "" && len(ids) > 1:
			return append(found, clusterFinding(Warning, "kafka_address_shared",
				fmt.Sprintf("The Kafka address %q is advertised by %s, but Kafka clients must reach each broker separately.", address, phrase.Brokers(ids)),
				"Give each broker its own kafka.advertise, and restart it."))
		}
	}
	return found
}
