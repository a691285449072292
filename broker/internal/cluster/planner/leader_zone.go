package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

func (p *plan) inLeaderZone(id protocol.BrokerID) bool {
	if p.limits.LeaderZone == "" {
		return false
	}
	b, _ := p.im.Broker(id)
	return b.Zone == p.limits.LeaderZone
}

func (p *plan) leavesLeaderZone(from, to protocol.BrokerID) bool {
	return p.inLeaderZone(from) && !p.inLeaderZone(to)
}

func (p *plan) fitInLeaderZone() []meta.Broker {
	return xslices.Filter(p.fit, func(b meta.Broker) bool { return p.inLeaderZone(b.ID) })
}

// checkLeaderZone says why a leader zone has no effect, or returns "".
func checkLeaderZone(im *meta.Image, zone string) string {
	zones := xslices.Map(im.Brokers(), func(b meta.Broker) string { return b.Zone })
	if zone == "" || slices.Contains(zones, zone) {
		return ""
	}
	slices.Sort(zones)
	return fmt.Sprintf("The setting moves.leader_zone has no effect, because no broker is in zone %q. The zones are %q.", zone, slices.Compact(zones))
}

// warnAboutLeaderZone logs each result of checkLeaderZone once.
func (p *Planner) warnAboutLeaderZone(im *meta.Image) {
	problem := checkLeaderZone(im, p.cfg.Limits.LeaderZone)
	if problem != "" && problem != p.zoneProblem {
		p.cfg.Log.Warn("the leader zone is unknown", "reason", problem)
	}
	p.zoneProblem = problem
}

// coverLeaderZone gives each partition a replica in the leader zone. It has work only if there are more zones than
// replicas, and it takes no zone from a partition without adding one.
func (p *plan) coverLeaderZone() {
	inZone := p.fitInLeaderZone()
	if len(inZone) == 0 {
		return
	}
	byReplicas := func(a, b protocol.BrokerID) int { return cmp.Compare(p.of(a).replicas, p.of(b).replicas) }
	for _, x := range p.parts {
		if x.fixed() || p.sharers(x, p.limits.LeaderZone, 0) > 0 {
			continue
		}
		targets := xslices.Filter(inZone, func(b meta.Broker) bool { return !p.failedBefore(x, b.ID) })
		if len(targets) == 0 {
			continue
		}
		to := slices.MinFunc(targets, func(a, b meta.Broker) int { return byReplicas(a.ID, b.ID) })
		from := slices.MaxFunc(x.Replicas, func(a, b meta.Replica) int { return byReplicas(a.Broker, b.Broker) })
		p.begin(x, to.ID, from.Broker, patient, "it has no replica in the leader zone %q", p.limits.LeaderZone)
	}
}

// preferLeaderZone gives each partition a preferred leader in the leader zone, if it has a fit replica there.
func (p *plan) preferLeaderZone() {
	if p.limits.LeaderZone == "" {
		return
	}
	for _, x := range p.parts {
		if x.fixed() || p.touched[x.Shard] || p.inLeaderZone(x.Replicas[0].Broker) {
			continue
		}
		able := xslices.Filter(x.Replicas, func(r meta.Replica) bool { return p.inLeaderZone(r.Broker) && p.isFit(r.Broker) })
		if len(able) > 0 {
			to := slices.MinFunc(able, func(a, b meta.Replica) int { return cmp.Compare(p.of(a.Broker).leaders, p.of(b.Broker).leaders) })
			p.setPreferred(x, to.Broker, fmt.Sprintf("to lead from zone %q", p.limits.LeaderZone))
		}
	}
}
