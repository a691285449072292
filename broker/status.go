package broker

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol/wire"
)

// maxDamages bounds the damaged places that a status names; the others are counted.
const maxDamages = 100

// status returns the state of this broker and its partitions, and its view of the other brokers.
func (b *Broker) status() wire.ClusterStatus {
	replicas, leading := b.controller.Counts()
	im := b.meta.Image()
	s := wire.ClusterStatus{
		Broker: b.cfg.Broker, Cluster: b.cfg.Cluster, Version: Version, UptimeMillis: millis(time.Since(b.started)),
		MetadataVersion: im.Version, MetadataLeader: b.meta.Leader(), MetadataVoters: append(im.Meta.Brokers(), b.members.AbsentFounders(im)...),
		Replicas: uint32(replicas), Leading: uint32(leading), Draining: b.draining.Load(),
		Level: im.Level, Lowest: b.cfg.levels.Lowest, Highest: b.cfg.levels.Highest,
		DiskReserve: uint64(b.cfg.Limits.DiskReserve), RepairAfterMillis: millis(b.cfg.Moves.RepairAfter),
	}
	clocks := b.detector.Clocks()
	s.ClockAheadMillis, s.ClockBehindMillis, s.ClocksApartMillis = millis(clocks.Ahead), millis(-clocks.Ahead), millis(clocks.Apart)
	if err := b.Ready(); err != nil {
		s.NotReady = err.Error()
	}
	b.fillBudgets(&s)
	s.MemoryLow = memoryLow()
	s.Traffic, s.Overload, s.Quotas = b.backend.Traffic(), b.backend.Admission().Status(), b.backend.ReachedQuotas()
	s.Mistrusted, s.WrongTokens = b.mistrusted.Count(b.age()), b.wrongTokens.Count(b.age())
	b.certs.FillStatus(&s)
	b.fillClientCAs(&s)
	b.fillDisk(&s)
	fillHealth(&s, b.controller.Health())
	damage := b.controller.Damage()
	s.DamagedTotal = uint32(len(damage))
	for _, err := range damage[:min(len(damage), maxDamages)] {
		s.Damaged = append(s.Damaged, err.Error())
	}
	b.fillHeld(&s)
	b.fillReplicas(&s)
	b.fillProvider(&s)
	b.fillAuthorless(&s)
	b.fillUnowned(&s)
	b.fillArchive(&s, im.Timeline)
	s.RequiresAccess, s.RefusedFiles = b.cfg.requiresAccess(), b.refusedFiles()
	s.Open = b.openToAll()
	for _, v := range b.detector.Views() {
		p := wire.PeerView{Broker: v.Broker, State: v.State.String(), SinceMillis: millis(time.Since(v.Since)), StalledDisk: v.StalledDisk, Starved: v.Starved,
			Starts: b.restarts.Count(v.Broker, b.age())}
		if !v.Heard.IsZero() {
			p.SilentMillis = millis(time.Since(v.Heard))
		}
		s.Peers = append(s.Peers, p)
	}
	b.fillDuplicateCluster(&s)
	return s
}

// fillBudgets reports the clients and the resources that they share.
func (b *Broker) fillBudgets(s *wire.ClusterStatus) {
	s.MQTTClients, s.MaxMQTTClients = uint32(b.backend.MQTTConnections()), uint32(b.maxMQTTClients())
	s.Clients, s.MaxClients = uint32(b.backend.Connections()), uint32(b.budgets.quic.Limit())+s.MaxMQTTClients
	for _, u := range b.budgets.usage() {
		s.Budgets = append(s.Budgets, wire.BudgetUsage{
			Name: u.Name, Unit: u.Unit, Limit: uint64(u.Limit), Used: uint64(u.Used), Waiting: uint64(u.Waiting), Denied: u.Denied,
			Largest: u.Largest, LargestUsed: uint64(u.LargestUsed),
		})
	}
}

// fillDisk reports the fullest volume. It leaves the figures zero if they are not known.
func (b *Broker) fillDisk(s *wire.ClusterStatus) {
	if v, err := b.disk.Fullest(); err == nil { // pressure.Disk.Run logs the error
		s.DiskFree, s.DiskTotal = v.Free, v.Total
	}
}

func fillHealth(s *wire.ClusterStatus, h controller.Health) {
	s.Missing = uint32(h.Missing)
	s.Behind, s.BehindTotal, s.LastStraw = unhealthyOnWire(h.Behind), uint32(h.BehindTotal), uint32(h.AtMinQuorum)
	s.Leaderless, s.LeaderlessTotal = unhealthyOnWire(h.Leaderless), uint32(h.LeaderlessTotal)
}

func unhealthyOnWire(all []controller.UnhealthyPartition) []wire.AilingPartition {
	out := make([]wire.AilingPartition, 0, len(all))
	for _, a := range all {
		out = append(out, wire.AilingPartition{Topic: a.TP.Topic, Partition: a.TP.Partition, Brokers: a.Brokers})
	}
	return out
}

// plan returns the moves under way and those that would be planned next. Calls are serialised, because each costs as
// much as planning.
func (b *Broker) plan() wire.ClusterPlan {
	b.planMu.Lock()
	defer b.planMu.Unlock()
	im := b.meta.Image()
	next := b.planner.Preview()
	out := wire.ClusterPlan{
		Broker: b.cfg.Broker, MetadataVersion: im.Version, MetadataLeader: b.meta.Leader(),
		LeftOut: uint32(next.LeftOut), Notes: next.Notes,
	}
	for _, mv := range im.Moves() {
		out.Moves = append(out.Moves, b.progress(mv))
	}
	for _, a := range next.Actions {
		out.Next = append(out.Next, wire.PlannedStep{
			Action: a.Kind.String(), Topic: a.Topic, Partition: a.TP.Partition,
			Add: a.Add, Remove: a.Remove, Broker: a.Broker, Reason: a.Reason,
		})
	}
	return out
}

// progress tells what is known here of a move.
func (b *Broker) progress(mv meta.Moving) wire.MoveProgress {
	out := wire.MoveProgress{Move: wire.Move{
		Topic: mv.TP.Topic, Partition: mv.TP.Partition, Shard: mv.Shard,
		ID: mv.ID, Add: mv.Add.Broker, Remove: mv.Remove.Broker, Undo: mv.Undo,
	}}
	if p, led := b.mover.Progress(mv); led {
		out.Leads, out.Step, out.SinceMillis, out.Last, out.Match = true, p.Step, millis(p.Since), p.Last, p.Match
	}
	if local, ok := b.controller.Get(mv.TP); ok {
		out.Bytes = uint64(max(0, local.FSM().LogBytes())) + local.FSM().KeySummary().Bytes
	}
	return out
}

// fillProvider reports whether the identity provider can be used.
func (b *Broker) fillProvider(s *wire.ClusterStatus) {
	if b.provider == nil {
		return
	}
	keys, err := b.provider.Status()
	if s.ProviderKeys = uint32(keys); err != nil {
		s.ProviderError = err.Error()
	}
}

// maxAuthorless bounds the subscriptions that a status names for the lack of an author, or of an owner.
const maxAuthorless = 100

// fillAuthorless reports the policies whose dead letters cannot be checked.
func (b *Broker) fillAuthorless(s *wire.ClusterStatus) {
	all := b.meta.Image().AuthorlessPolicies()
	s.Authorless, s.AuthorlessTotal = all[:min(len(all), maxAuthorless)], uint32(len(all))
}

// fillUnowned reports the subscriptions that go to the next identity that consumes from them.
func (b *Broker) fillUnowned(s *wire.ClusterStatus) {
	all := b.backend.UnownedSubscriptions()
	s.Unowned, s.UnownedTotal = all[:min(len(all), maxAuthorless)], uint32(len(all))
}

// fillDuplicateCluster lists the broker of a duplicate cluster as a peer. It does not if this cluster has a broker with
// the same ID, which would then count as missing.
func (b *Broker) fillDuplicateCluster(s *wire.ClusterStatus) {
	id := b.members.DuplicateCluster()
	if id != 0 && !slices.ContainsFunc(s.Peers, func(p wire.PeerView) bool { return p.Broker == id }) {
		s.Peers = append(s.Peers, wire.PeerView{Broker: id, State: wire.PeerRival})
	}
}
