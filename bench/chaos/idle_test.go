package chaos

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/commands"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// TestTopicsBesideTheLoad shows what is found of real brokers that do not answer, or do not hold what they should.
func TestTopicsBesideTheLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	dir := t.TempDir()
	bin, err := commands.Build(dir, "trunklined")
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conf := map[string]string{"moves.calm_after": "100ms"}
	c, err := localcluster.Up(ctx, localcluster.Spec{Dir: filepath.Join(dir, "cluster"), Brokers: 3, Binary: filepath.Join(bin, "trunklined"), Config: conf, Tied: true})
	require.NoError(t, err)
	defer func() { require.NoError(t, fault.KillAll(context.WithoutCancel(ctx), c, fault.FirstIDs(3))) }()
	admin, err := testbed.Connect(ctx, c.Context(), "test")
	require.NoError(t, err)
	defer func() { require.NoError(t, admin.Close(context.WithoutCancel(ctx))) }()

	i := &idle{}
	require.NoError(t, i.begin(ctx, admin, (&Options{Brokers: 3, Replicas: 3}), c.Brokers()))
	t.Run("moved", func(t *testing.T) { findLeaderless(ctx, t, c, i) })
	t.Run("idle", func(t *testing.T) { findLost(ctx, t, i) })
	t.Run("commits", func(t *testing.T) { findInCommits(ctx, t, c) })
	t.Run("last record", func(t *testing.T) {
		require.NoError(t, fault.Freeze(ctx, c, 3))
		short, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		require.Regexp(t, fmt.Sprintf(`partition \d, record %d: `, i.topics[0].Records), i.topics[0].Extend(short, admin))
		require.NoError(t, c.Resume(3))
	})
}

// findLeaderless stops the broker to which idle partitions have moved: those and no others are named.
func findLeaderless(ctx context.Context, t *testing.T, c *localcluster.Cluster, i *idle) {
	t.Helper()
	_, err := i.Leads(ctx, time.Now(), 1)
	require.NoError(t, err)
	const last = 3
	d, err := i.admin.Admin().DescribeTopic(ctx, movedTopic)
	require.NoError(t, err)
	require.NoError(t, fault.Freeze(ctx, c, last))
	_, err = i.Leads(ctx, time.Now().Add(2*time.Second-idleLimit), 1)
	require.ErrorContains(t, err, "topic "+movedTopic)
	require.NotContains(t, err.Error(), "topic "+idleTopic+":", "two of three replicas live")
	moved := 0
	for _, p := range d.Partitions {
		named := fmt.Sprintf("partition %d gave 0 of %d acknowledged records", p.Partition, idleRecords)
		if slices.Contains(p.Replicas, last) {
			moved++
			require.ErrorContains(t, err, named)
		} else {
			require.NotContains(t, err.Error(), named)
		}
	}
	require.Positive(t, moved)
	require.NoError(t, c.Resume(last))
	_, err = i.Leads(ctx, time.Now(), 1)
	require.NoError(t, err)
}

// findLost puts topics in the place of idle ones that lack a record, or have one more.
func findLost(ctx context.Context, t *testing.T, i *idle) {
	t.Helper()
	records, err := i.end(ctx)
	require.NoError(t, err)
	require.Equal(t, (idlePartitions+movedPartitions)*(idleRecords+1), records, "each partition took one more")

	s := i.topics[1]
	for _, lost := range []struct {
		stored []int // records of partition 1
		told   string
	}{
		{[]int{0, 1, 3, 4}, "partition 1: acknowledged record 2 is not at its place: offset 2 holds record 3 of partition 1"},
		{[]int{0, 1, 2, 3}, "partition 1 gave 4 of 5 acknowledged records"},
		{[]int{0, 1, 2, 3, 4, 5}, "partition 1 has more than the 5 records that were sent"},
	} {
		require.NoError(t, i.admin.Admin().DeleteTopic(ctx, s.Name))
		s.Records = 0
		require.NoError(t, s.Fill(ctx, i.admin))
		p, err := i.admin.Producer(ctx, s.Name)
		require.NoError(t, err)
		for part := range s.Partitions {
			held := []int{0, 1, 2, 3, 4}
			if part == 1 {
				held = lost.stored
			}
			for _, n := range held {
				_, err := p.Publish(ctx, client.Record{Value: payload.Sized(s.ID(part, n), s.Size), Partition: client.OnPartition(part)})
				require.NoError(t, err)
			}
		}
		require.NoError(t, p.Close(ctx))
		s.Records = 5
		_, err = i.Leads(ctx, time.Now(), 1)
		require.ErrorContains(t, err, "topic "+s.Name+": "+lost.told)
		require.NotContains(t, err.Error(), "\n", "once, and nothing else")
	}
	require.ErrorContains(t, s.Equal(ctx, i.admin), "holds 6 records of 5")
}

func findInCommits(ctx context.Context, t *testing.T, c *localcluster.Cluster) {
	t.Helper()
	const silence = time.Second
	o := Options{Replicas: 1}.WithDefaults()
	o.Replicas = 1
	own, err := testbed.Connect(ctx, c.Context(), "commits")
	require.NoError(t, err)
	m, err := startCommits(ctx, own, &o, newHealth(&o, time.Now()), newPositions(time.Now()))
	defer func() { require.NoError(t, m.close(context.WithoutCancel(ctx))) }()
	require.NoError(t, err)
	require.NoError(t, fault.Await(ctx, func() error {
		if n := m.taken[0].Load(); n < 10 {
			return fmt.Errorf("%d records are committed", n)
		}
		return nil
	}))
	// Nothing is published for a while, which the longest pause must show, and then there is a record that nobody sent.
	topic, err := own.Admin().DescribeTopic(ctx, commitTopic)
	require.NoError(t, err)
	leader := int(topic.Partitions[0].Leader) // any broker: new partitions avoid those that are starved
	begun := time.Now()
	require.NoError(t, fault.Freeze(ctx, c, leader))
	m.taken[0].Add(commitsAhead) // or the producer might wait for the committers, and nothing for the broker
	require.NoError(t, fault.Await(ctx, func() error {
		if m.ledger.Tally().Unanswered == 0 {
			return errors.New("no publish waits")
		}
		return nil
	}))
	require.NoError(t, testbed.Sleep(ctx, 2*silence)) // the last answers may still be on their way
	require.NoError(t, c.Resume(leader))
	p, err := own.Producer(ctx, commitTopic)
	require.NoError(t, err)
	_, err = p.Publish(ctx, client.Record{Value: []byte("foreign")})
	require.NoError(t, err)
	m.settle(ctx) // a pause counts when it has ended
	require.GreaterOrEqual(t, m.pauses.Longest([]int32{0}, begun, time.Now()), silence)
	require.NotEmpty(t, m.Violations())
	require.Contains(t, m.Violations()[0], "committer-")
	require.Positive(t, m.Counts()["commits_acked"])
}
