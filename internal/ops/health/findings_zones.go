package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// zones returns the zone of each broker.
func (c *Snapshot) zones() map[protocol.BrokerID]string {
	zones := map[protocol.BrokerID]string{}
	for _, b := range c.Brokers {
		zones[b.ID] = b.Zone
	}
	return zones
}

// indispensableZones returns the named zones without which some voters have no majority. It returns none if the voters
// already need each single one, which other findings report.
func indispensableZones(voters []protocol.BrokerID, zones map[protocol.BrokerID]string) (found []string) {
	for _, voter := range voters {
		zone := zones[voter]
		inZone := xslices.Count(voters, func(b protocol.BrokerID) bool { return zones[b] == zone })
		if zone != "" && len(voters) >= MinSafeReplicas && 2*inZone >= len(voters) && !slices.Contains(found, zone) {
			found = append(found, zone)
		}
	}
	return found
}

// zoneMajorities finds zones whose loss would stop the metadata or a partition. That is a warning only if the cluster
// spans several zones, and no move is about to change it.
func (c *Snapshot) zoneMajorities() []Finding {
	zones, stopped := c.zones(), map[string][]protocol.TopicPartition{}
	note := func(tp protocol.TopicPartition, voters []protocol.BrokerID) {
		for _, zone := range indispensableZones(voters, zones) {
			stopped[zone] = append(stopped[zone], tp)
		}
	}
	if leader := Find(c.Brokers, c.MetadataLeader()); leader != nil {
		note(protocol.TopicPartition{}, leader.MetadataVoters)
	}
	for _, t := range c.Topics {
		for _, p := range t.Partitions {
			note(protocol.TopicPartition{Topic: t.ID, Partition: p.Partition}, p.Replicas)
		}
	}
	if len(stopped) == 0 {
		return nil
	}
	sentences := xslices.Map(slices.Sorted(maps.Keys(stopped)), func(zone string) string {
		return fmt.Sprintf("The loss of zone %q would leave no majority for %s.", zone, c.Names(stopped[zone]))
	})
	severity := Warning
	if c.Moving > 0 || len(slices.Compact(slices.Sorted(maps.Values(zones)))) == 1 {
		severity = Info
	}
	return []Finding{clusterFinding(severity, "zone_majority", strings.Join(sentences, " "),
		"Run about equally many brokers in each of three zones, and give topics an odd number of replicas. "+
			"Replicas then move by themselves, unless they were reassigned with Kafka's tools.")}
}

// leaderZone returns the zone of all preferred leaders, or an empty string if they are in several.
func (c *Snapshot) leaderZone() string {
	zones, used := c.zones(), map[string]bool{}
	for _, t := range c.Topics {
		for _, p := range t.Partitions {
			if len(p.Replicas) > 0 {
				used[zones[p.Replicas[0]]] = true
			}
		}
	}
	if len(used) != 1 {
		return ""
	}
	return slices.Collect(maps.Keys(used))[0]
}
