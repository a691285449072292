package world

import (
	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/internal/ops/health"
)

// leaderZone returns the brokers' moves.leader_zone.
func (w *world) leaderZone() string {
	if w.config.Has("zones") && w.config.Has("leader-zone") {
		return zone(2)
	}
	return ""
}

// observeZones records where the brokers and the preferred leaders are.
func (w *world) observeZones(snapshot *health.Snapshot) model.Zones {
	z := model.Zones{Preferred: w.leaderZone(), Brokers: map[string]int{}, Leaders: map[string]int{}}
	for _, b := range snapshot.Brokers {
		z.Brokers[b.Zone]++
	}
	for _, t := range snapshot.Topics {
		for i, p := range t.Partitions {
			if i > 0 || !w.reassigned(t.Name) { // The operator's choice overrides the leader zone.
				z.Leaders[zone(int(p.Replicas[0]))]++
				continue
			}
			inZone := map[string]int{}
			for _, b := range p.Replicas {
				inZone[zone(int(b))]++
				z.ChosenMajority = z.ChosenMajority || len(p.Replicas) > 2 && 2*inZone[zone(int(b))] >= len(p.Replicas)
			}
		}
	}
	return z
}
