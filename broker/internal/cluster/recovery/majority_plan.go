package recovery

import (
	"cmp"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// A recovered log continues indexStep and termStep above all surviving ones. That tells the archiver that entries are missing.
	indexStep = 1 << 32
	termStep  = 1 << 20
	// The end of a partition without survivors is unknown, and an earlier recovery may have advanced it. Each
	// generation therefore has a lowest index and offset, which are far above those of the one before.
	generationIndexes = 4 * indexStep
	generationOffsets = state.GenerationOffsets
)

// survivingCopy is what a surviving broker has of a shard. Replica is 0 if it has no Raft log.
type survivingCopy struct {
	raftnode.LogSummary
	Broker          protocol.BrokerID
	Fenced, Damaged bool
	// The remaining fields describe what a running state machine has applied.
	Generation   uint32
	Next         protocol.Offset
	LastAppendMs int64
}

// census is what all survivors have.
type census struct {
	lost, survivors []protocol.BrokerID
	copies          map[uint64][]survivingCopy // by shard, in the order of their brokers
	begun           bool                       // a survivor refuses a lost directory that the metadata still has
}

// casualty is a shard that cannot continue by itself.
type casualty struct {
	meta.Source
	shard uint64
	topic string
	best  survivingCopy // zero if the source is Empty
}

// bestOf returns the usable copy that would win an election.
func bestOf(copies []survivingCopy) (best survivingCopy) {
	for _, c := range copies {
		newer := cmp.Or(cmp.Compare(c.LastTerm, best.LastTerm), cmp.Compare(c.LastIndex, best.LastIndex), cmp.Compare(c.Commit, best.Commit))
		if !c.Damaged && c.LastIndex > 0 && newer > 0 {
			best = c
		}
	}
	return best
}

func (c *census) isLost(b protocol.BrokerID) bool { return slices.Contains(c.lost, b) }

// canVote reports whether a broker survives, and nothing keeps it from voting in a shard.
func (c *census) canVote(shard uint64, b protocol.BrokerID) bool {
	restricted := func(k survivingCopy) bool { return k.Broker == b && (k.Fenced || k.Damaged) }
	return slices.Contains(c.survivors, b) && !slices.ContainsFunc(c.copies[shard], restricted)
}

// hasMajority reports whether most voters can vote, both before and after a change of the members that is pending.
func (k *survivingCopy) hasMajority(votes func(meta.Replica) bool) bool {
	for _, voters := range []map[uint64]protocol.BrokerID{k.Voters, k.LastVoters} {
		n := 0
		for id, b := range voters {
			if votes(meta.Replica{Broker: b, ReplicaID: id}) {
				n++
			}
		}
		if n <= len(voters)/2 {
			return false
		}
	}
	return true
}

// metadata returns the metadata if it has lost its majority.
func (c *census) metadata() (k casualty, lost bool) {
	best := bestOf(c.copies[raftnode.MetaShard])
	k = casualty{Source: meta.Source{Broker: best.Broker}, shard: raftnode.MetaShard, best: best}
	return k, !best.hasMajority(func(r meta.Replica) bool { return c.canVote(k.shard, r.Broker) })
}

// partitions returns the partitions that have lost their majority. It also returns the other shards in which a lost
// broker votes although the metadata does not say so, because the record of a move was lost.
func (c *census) partitions(im *meta.Image) (casualties []casualty, strays []raftnode.Stored) {
	hosts := xslices.Filter(c.survivors, func(id protocol.BrokerID) bool { b, _ := im.Broker(id); return b.State == meta.Active })
	if len(hosts) == 0 {
		hosts = c.survivors
	}
	for _, t := range im.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			best := bestOf(xslices.Filter(c.copies[p.Shard], func(k survivingCopy) bool { return isPlaced(p, k.Broker, k.Replica) }))
			if c.affects(p) && !c.continues(p, &best) {
				source := meta.Source{TP: protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(i)}, Empty: best.Broker == 0}
				source.Broker = cmp.Or(best.Broker, hosts[p.Shard%uint64(len(hosts))])
				casualties = append(casualties, casualty{Source: source, shard: p.Shard, topic: t.Name, best: best})
				continue
			}
			for id, b := range best.LastVoters {
				if c.isLost(b) && !isPlaced(p, b, id) {
					strays = append(strays, raftnode.Stored{Shard: p.Shard, Replica: id})
				}
			}
		}
	}
	return casualties, strays
}

func isPlaced(p *meta.Partition, b protocol.BrokerID, replica uint64) bool {
	r, _, ok := p.Placed(b)
	return ok && r.ReplicaID == replica
}

// affects keeps a recovery away from partitions that are offline for other reasons. A single intact replica counts,
// because an interrupted recovery may have placed it.
func (c *census) affects(p *meta.Partition) bool {
	brokers, intact := p.Brokers(), true
	for _, k := range c.copies[p.Shard] {
		brokers = slices.AppendSeq(slices.AppendSeq(brokers, maps.Values(k.Voters)), maps.Values(k.LastVoters))
		intact = intact && !k.Damaged && (!k.Fenced || k.LastIndex == 0 && p.Replicas[0].ReplicaID >= meta.FirstReplica)
	}
	return slices.ContainsFunc(brokers, c.isLost) || len(p.Replicas) == 1 && intact
}

// continues reports whether a partition can elect a leader, and be repaired, without the lost brokers. Raft's members
// decide the first, and differ from the placement during a move.
func (c *census) continues(p *meta.Partition, best *survivingCopy) bool {
	votes := func(r meta.Replica) bool { return isPlaced(p, r.Broker, r.ReplicaID) && c.canVote(p.Shard, r.Broker) }
	if best.Broker == 0 { // It may be new.
		founds := func(r meta.Replica) bool { return r.ReplicaID < meta.FirstReplica && votes(r) }
		return xslices.Count(p.Replicas, founds) > len(p.Founders)/2
	}
	return best.hasMajority(votes) && (p.Move != nil || xslices.Count(p.Replicas, votes) > len(p.Replicas)/2)
}

// highest returns the greatest term, index, generation and offset that any survivor has in any shard.
func (c *census) highest() (top survivingCopy) {
	for _, copies := range c.copies {
		for _, k := range copies {
			top.Term, top.LastIndex = max(top.Term, k.Term), max(top.LastIndex, k.LastIndex)
			top.Generation, top.Next = max(top.Generation, k.Generation), max(top.Next, k.Next)
		}
	}
	return top
}

// restart returns the order with which a casualty continues in a timeline. top is the result of census.highest.
func (k *casualty) restart(t meta.Timeline, top *survivingCopy) *forceOrder {
	first := (&archive.Timeline{Number: t.Number}).FirstIndex()
	o := &forceOrder{
		TP: k.TP, Shard: k.shard, Replica: k.best.Replica,
		Term: top.Term + termStep, Index: max(top.LastIndex+indexStep, first+uint64(t.Generation)*generationIndexes),
		Timeline: state.Timeline{Forced: true, Generation: t.Generation, TimeMs: t.TimeMs, LostSinceMs: k.best.LastAppendMs},
	}
	switch {
	case k.TP == meta.Metadata:
		o.Timeline.LostSinceMs = t.LostSinceMs
	case k.best.Next == 0:
		o.Timeline.MaxOffset = max(top.Next, t.OffsetBase+protocol.Offset(t.Generation)*generationOffsets)
	}
	return o
}
