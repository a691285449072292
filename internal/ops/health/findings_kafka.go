package health

import (
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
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

// namedListeners finds native and Kafka listeners whose clients cannot reach every broker. Clients of the other protocols
// need only one.
func (c *Snapshot) namedListeners() (found []Finding) {
	var missing, shared []string
	seen := map[wire.ListenerID]bool{}
	for _, b := range c.responding() {
		for id := range b.Listeners.All() {
			if seen[id] || id.Protocol != wire.ListenerKafka && id.Protocol != wire.ListenerNative {
				continue
			}
			seen[id] = true
			for address, ids := range c.byListenerAddress(id) {
				text := fmt.Sprintf("%s listener %q on %s", id.Protocol, id.Name, phrase.Brokers(ids))
				if address == "" {
					missing = append(missing, text)
				} else if len(ids) > 1 && id.Protocol == wire.ListenerKafka {
					shared = append(shared, text)
				}
			}
		}
	}
	if slices.Sort(missing); len(missing) > 0 {
		found = append(found, clusterFinding(Warning, "listener_missing",
			"Some brokers lack a listener that others have, so its clients cannot connect to them: "+firstFew(missing)+".",
			"Add it to the listeners of every broker, and restart those that lack it."))
	}
	if slices.Sort(shared); len(shared) > 0 {
		found = append(found, clusterFinding(Warning, "listener_address_shared",
			"Kafka clients must reach each broker separately, but some advertise the same address: "+firstFew(shared)+".",
			"Give the listener another host or port to advertise on each broker, and restart the brokers."))
	}
	return found
}

func (c *Snapshot) byListenerAddress(id wire.ListenerID) map[string][]protocol.BrokerID {
	byAddress := map[string][]protocol.BrokerID{}
	for _, b := range c.responding() {
		if address, _ := b.Listeners.Find(id); b.State == protocol.BrokerActive {
			byAddress[address] = append(byAddress[address], b.ID)
		}
	}
	return byAddress
}
