package membership

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// placement describes one partition with a leader's end and what each of its replicas holds; less than 0: it does not answer.
func placement(end protocol.Offset, held map[protocol.BrokerID]protocol.Offset) *client.TopicDescription {
	p := client.PartitionDescription{Next: end}
	for b := protocol.BrokerID(1); b < 9; b++ {
		next, there := held[b]
		if !there {
			continue
		}
		s := client.ReplicaState{Broker: b, Next: next, Epoch: 1, Applied: uint64(next)}
		if int64(next) < 0 {
			s = client.ReplicaState{Broker: b, Err: errors.New("no answer")}
		}
		p.Replicas, p.States = append(p.Replicas, b), append(p.States, s)
	}
	return &client.TopicDescription{Partitions: []client.PartitionDescription{p}}
}

type held = map[protocol.BrokerID]protocol.Offset

func TestReplicaThatCountsTooEarlyIsFound(t *testing.T) {
	silent := protocol.Offset(1<<64 - 1)
	for name, c := range map[string]struct {
		after   time.Duration // of the first look
		before  held
		now     held
		judged  int64
		says    string
		between held // in a look just before the last one
	}{
		"it has caught up":             {after: 6 * time.Second, now: held{1: 900, 2: 900, 4: 500}, judged: 1},
		"it has not":                   {after: 6 * time.Second, now: held{1: 900, 2: 900, 4: 499}, judged: 1, says: "broker 4 counts as a replica with 499 messages, 6s before there were 500"},
		"it is empty":                  {after: 6 * time.Second, now: held{1: 900, 2: 900, 4: 0}, judged: 1, says: "with 0 messages"},
		"too early to say":             {after: time.Second, now: held{1: 900, 2: 900, 4: 0}, judged: 1},
		"one that was there may lag":   {after: 6 * time.Second, now: held{1: 900, 2: 900, 3: 0}},
		"it does not answer":           {after: 6 * time.Second, now: held{1: 900, 2: 900, 4: silent}},
		"it answers later":             {after: 6 * time.Second, between: held{1: 900, 2: 900, 4: silent}, now: held{1: 900, 2: 900, 4: 0}, judged: 1, says: "with 0 messages"},
		"it went away and is another":  {after: 6 * time.Second, between: held{1: 900, 2: 900}, now: held{1: 900, 2: 900, 3: 0}, judged: 1, says: "broker 3 counts"},
		"it was down and is the same":  {after: 6 * time.Second, between: held{1: 900, 2: 900, 3: silent}, now: held{1: 900, 2: 900, 3: 0}},
		"one more, and all caught up":  {after: 6 * time.Second, now: held{1: 900, 2: 900, 3: 900, 4: 900}, judged: 1},
		"nothing has changed anywhere": {after: 6 * time.Second, now: held{1: 900, 2: 900, 3: 900}},
	} {
		t.Run(name, func(t *testing.T) {
			a, begun := newArrivals(), time.Now()
			require.Empty(t, a.look(placement(500, held{1: 500, 2: 500, 3: 500}), begun), "who was there from the beginning")
			if c.between != nil {
				require.Empty(t, a.look(placement(900, c.between), begun.Add(c.after-time.Millisecond)))
			}
			late := a.look(placement(900, c.now), begun.Add(c.after))
			require.Equal(t, c.judged, a.judged)
			if c.says == "" {
				require.Empty(t, late)
				return
			}
			require.Len(t, late, 1)
			require.Contains(t, late[0], c.says)
		})
	}
}

// TestArrivalsRememberLittle looks for an hour.
func TestArrivalsRememberLittle(t *testing.T) {
	a, now := newArrivals(), time.Now()
	for range 5 * 3600 {
		a.look(placement(1, held{1: 1}), now)
		now = now.Add(200 * time.Millisecond)
	}
	require.LessOrEqual(t, len(a.ends), int(arrivalLag/(200*time.Millisecond))+2)
}

func TestStepThatTakesTooLongIsAViolation(t *testing.T) {
	o := newOperation(&fault.Stage{}, "grow", nil)
	require.NoError(t, o.within(t.Context(), time.Second, func(context.Context) error { return nil }))
	require.Empty(t, o.Violations())
	err := o.within(t.Context(), time.Millisecond, func(context.Context) error { return errors.New("broker 3 has 7 replicas") })
	require.ErrorContains(t, err, "not within 1ms: broker 3 has 7 replicas")
	require.Equal(t, []string{"grow: not within 1ms: broker 3 has 7 replicas"}, o.Violations())

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.Error(t, o.within(ended, time.Second, func(context.Context) error { return errors.New("not yet") }))
	require.Len(t, o.Violations(), 1, "a run that was interrupted has broken nothing")
}

func TestAReplicaThatIsDownAtTheFirstLookIsNotNew(t *testing.T) {
	a, begun := newArrivals(), time.Now()
	a.look(placement(500, held{1: 500, 2: 500, 3: 1<<64 - 1}), begun)
	require.Empty(t, a.look(placement(900, held{1: 900, 2: 900, 3: 498}), begun.Add(6*time.Second)))
	require.Zero(t, a.judged)
}
