package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// soleVoter kills a broker while a partition with one replica takes records and changes its membership.
//
//	new topic -> publish -> grow or move -> a failpoint holds one step -> slow saves -> SIGKILL -> restart -> the move ends -> compare
//
// A sole voter commits without an answer from anyone, so this is where a learner could apply what the voter then loses. The victim's
// writes to the Raft log are delayed, so that it most likely dies with entries that it has not written. The kill is proved to be
// inside the move: the cluster lists the same move before and after it.
//
// Counts, each behind its name: kills_during_move, records (read back from every replica), and those of operation.
type soleVoter struct {
	operation
	rounds int // begun so far
}

// soleVoterCase says which change is interrupted, where, and who dies.
type soleVoterCase struct {
	grow    bool   // the partition gains a second replica; otherwise its only replica moves
	step    string // the step of the mover that is held
	learner bool   // the broker of the new replica dies; otherwise the leader does
}

// soleVoterCases are taken in turn. The first two are those of a short run.
var soleVoterCases = []soleVoterCase{
	{grow: true, step: "promote"},
	{step: "promote"},
	{step: "remove"}, // both replicas vote
	{grow: true, step: "promote", learner: true},
	{step: "finish"}, // the new replica is the sole voter
}

const (
	stepPoint = "beforeMoveStep"
	// stepHold outlasts the kill and its proof. A broker that survives sleeps through all of it, so it is well below moveLimit.
	stepHold = 8 * time.Second
	// The victim dies after slowWrites of its writes to the Raft log were delayed by writeDelay each.
	writePoint = "fs.write"
	writeDelay = 100 * time.Millisecond
	slowWrites = 4

	soleVoterRecords  = 20 // in each partition before the change
	soleVoterSize     = 256
	soleVoterInterval = 5 * time.Millisecond
)

var soleVoterKind = fault.Kind{Name: "sole-voter-kill", New: func(s *fault.Stage) fault.Fault {
	fault.UseFailpoints(s)
	v := &soleVoter{}
	v.operation = newOperation(s, "sole_voter_kill", v.round)
	return v
}}

// round runs the next case on a topic of its own, and deletes the topic when all held.
func (v *soleVoter) round(ctx context.Context) error {
	c := soleVoterCases[v.rounds%len(soleVoterCases)]
	v.rounds++
	topic := &payload.Topic{Name: fmt.Sprint("sole-voter-", v.rounds), Partitions: 1, Replicas: 1, Records: soleVoterRecords, Size: soleVoterSize}
	if err := v.within(ctx, changeLimit, func(ctx context.Context) error { return fault.Unmoved(ctx, v.Admin()) }); err != nil {
		return err
	}
	begin, err := v.create(ctx, c, topic)
	if err != nil {
		return err
	}
	publishing, abort := context.WithCancel(ctx)
	defer abort()
	stop, published := make(chan struct{}), make(chan error, 1)
	v.Go(func() { published <- topic.Stream(publishing, v.Client, soleVoterInterval, stop) })
	if err := v.interrupt(ctx, c, topic.Name, begin); err != nil {
		return err
	}
	if err := v.within(ctx, changeLimit, func(ctx context.Context) error { return v.moved(ctx, topic.Name) }); err != nil {
		return err
	}
	close(stop)
	defer time.AfterFunc(fault.RecoverLimit, abort).Stop()
	if err := <-published; err != nil {
		return v.Blame(ctx, fmt.Errorf("topic %s does not acknowledge its records after the kill: %w", topic.Name, err))
	}
	if err := v.compare(ctx, topic); err != nil {
		return err
	}
	return v.Admin().DeleteTopic(ctx, topic.Name)
}

// create fills the topic and returns the call that begins its change. Replicas move when a broker that was drained while the topic
// was created becomes active: with two partitions for each broker, rebalancing must give it some.
func (v *soleVoter) create(ctx context.Context, c soleVoterCase, topic *payload.Topic) (begin func() error, err error) {
	if c.grow {
		return func() error {
			_, err := v.Admin().AlterTopic(ctx, topic.Name, client.TopicChange{Replicas: new(2)})
			return err
		}, topic.Fill(ctx, v.Client)
	}
	empty := v.any()
	if err := v.Restate(ctx, empty, protocol.BrokerDrained); err != nil {
		return nil, err
	}
	topic.Partitions = 2 * len(v.Cluster.Brokers())
	return func() error { return v.Restate(ctx, empty, protocol.BrokerActive) }, topic.Fill(ctx, v.Client)
}

// interrupt begins the change, kills the victim while the step is held, and starts it again.
func (v *soleVoter) interrupt(ctx context.Context, c soleVoterCase, topic string, begin func() error) error {
	ids := fault.IDs(v.Cluster.Brokers())
	hits := map[int]int64{}
	for _, id := range ids {
		n, err := fault.FailpointHits(ctx, v.Cluster, id, stepPoint)
		if err != nil {
			return err
		}
		hits[id] = n
	}
	hold := fmt.Sprintf("%s=delay:%v,match=%s", stepPoint, stepHold, c.step)
	if err := fault.SetFailpoints(ctx, v.Cluster, ids, hold); err != nil {
		return err
	}
	if err := begin(); err != nil {
		return err
	}
	var move client.Move
	var victim int
	err := v.within(ctx, changeLimit, func(ctx context.Context) (err error) {
		move, victim, err = v.held(ctx, topic, hits)
		return err
	})
	if err != nil {
		return err
	}
	if c.learner {
		victim = int(move.Add)
	}
	if err := v.killWhileSaving(ctx, victim, hold); err != nil {
		return err
	}
	if err := v.proveDuring(ctx, move, victim); err != nil {
		return err
	}
	v.stage.Say("killed broker %d before step %s of move %+v", victim, c.step, move)
	if err := fault.SetFailpoints(ctx, v.Cluster, fault.Without(ids, victim), ""); err != nil {
		return err
	}
	if err := v.Cluster.Spawn(victim); err != nil {
		return err
	}
	if err := v.within(ctx, fault.RecoverLimit, func(ctx context.Context) error { return fault.Final(v.Cluster.WaitReady(ctx, victim)) }); err != nil {
		return err
	}
	return v.caughtUp(ctx)
}

// held returns a move of the topic and the broker that leads its partition, if that broker has hit the failpoint since hits was counted.
func (v *soleVoter) held(ctx context.Context, topic string, hits map[int]int64) (client.Move, int, error) {
	d, err := v.Admin().DescribeTopic(ctx, topic)
	if err != nil {
		return client.Move{}, 0, err
	}
	moves, err := v.Admin().Moves(ctx)
	if err != nil {
		return client.Move{}, 0, err
	}
	for _, m := range moves {
		if m.Topic != d.ID || m.Undo || d.Partitions[m.Partition].Leader == 0 {
			continue
		}
		leader := int(d.Partitions[m.Partition].Leader)
		if n, err := fault.FailpointHits(ctx, v.Cluster, leader, stepPoint); err != nil || n > hits[leader] {
			return m, leader, err
		}
	}
	return client.Move{}, 0, fmt.Errorf("no move of topic %s has reached its step; under way: %+v", topic, moves)
}

// killWhileSaving delays a broker's writes to the Raft log, and kills it during one of the delays.
func (v *soleVoter) killWhileSaving(ctx context.Context, id int, hold string) error {
	before, err := fault.FailpointHits(ctx, v.Cluster, id, writePoint)
	if err != nil {
		return err
	}
	if err := fault.SetFailpoints(ctx, v.Cluster, []int{id}, fmt.Sprintf("%s;%s=delay:%v,match=/wal-", hold, writePoint, writeDelay)); err != nil {
		return err
	}
	err = fault.Poll(ctx, stepHold, writeDelay/10, func(ctx context.Context) error {
		n, err := fault.FailpointHits(ctx, v.Cluster, id, writePoint)
		if err == nil && n-before < slowWrites {
			err = fmt.Errorf("broker %d has begun %d of %d slow writes", id, n-before, slowWrites)
		}
		return err
	})
	if err == nil {
		err = testbed.Sleep(ctx, writeDelay/3) // what the broker sent before this write reaches the learner
	}
	if err != nil {
		return err
	}
	return v.Cluster.Kill(ctx, id)
}

// proveDuring returns an error unless the victim is gone and the move that was listed before the kill is still listed.
func (v *soleVoter) proveDuring(ctx context.Context, move client.Move, victim int) error {
	var moves []client.Move
	err := v.within(ctx, fault.RecoverLimit, func(ctx context.Context) (err error) {
		moves, err = v.Admin().Moves(ctx)
		return err
	})
	if err = errors.Join(err, fault.AllGone(v.Cluster, []int{victim})); err != nil {
		return err
	}
	if !slices.ContainsFunc(moves, func(m client.Move) bool { return m.ID == move.ID }) {
		return fmt.Errorf("broker %d may have been killed too late: move %+v is over", victim, move)
	}
	v.Count("kills_during_move", 1)
	return nil
}

// moved returns an error while a replica moves or a partition of the topic lacks one.
func (v *soleVoter) moved(ctx context.Context, topic string) error {
	if err := fault.Settled(ctx, v.Admin(), v.Cluster.Brokers()); err != nil {
		return err
	}
	d, err := v.Admin().DescribeTopic(ctx, topic)
	if err != nil {
		return err
	}
	for _, p := range d.Partitions {
		if len(p.Replicas) != d.Replicas {
			return fmt.Errorf("topic %s, partition %d has %d of %d replicas", topic, p.Partition, len(p.Replicas), d.Replicas)
		}
	}
	return payload.AllAnswer(d)
}

// compare requires that every partition takes one more record, and that every replica then holds exactly what was acknowledged.
func (v *soleVoter) compare(ctx context.Context, topic *payload.Topic) error {
	extend := func(ctx context.Context) error { return fault.Final(topic.Extend(ctx, v.Client)) }
	if err := v.within(ctx, fault.RecoverLimit, extend); err != nil {
		return err
	}
	// Rebalancing may still take a replica away while it is read. A difference is permanent, so reading again does not hide one.
	err := v.within(ctx, fault.RecoverLimit, func(ctx context.Context) error {
		if err := topic.Equal(ctx, v.Client); err != nil {
			return err
		}
		return topic.ReadReplicas(ctx, v.Client)
	})
	if err == nil {
		v.Count("records", int64(topic.Partitions*topic.Records))
	}
	return err
}
