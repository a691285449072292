package backlog

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

func (x *world) problems(kind protocol.Problem) ProblemList {
	for _, l := range x.w.cfg.Problems.List(x.now) {
		if l.Kind == kind {
			return l
		}
	}
	return ProblemList{}
}

func TestReadyMessagesWithoutWorkersAreReported(t *testing.T) {
	x := newWorld()
	x.log.queues = map[string]state.QueueStats{}
	for _, name := range []string{"alone", "attended", "visited", "delayed", protocol.ResendSubscription} {
		x.log.cursors[name], x.log.queues[name], x.queues[name] = state.Cursor{}, state.QueueStats{Waiting: 100}, queue.Status{Ready: 100}
	}
	x.here["attended"], x.queues["delayed"], x.queues["alone"] = "w", queue.Status{}, queue.Status{Suspects: 1}
	x.look(0)
	x.queues["visited"] = queue.Status{Ready: 100, Delivered: 1}
	x.look(noWorkersAfter - time.Second)
	require.Zero(t, x.problems(protocol.ProblemNoWorkers))
	x.look(time.Second)
	require.Equal(t, []Stall{{TP: protocol.TopicPartition{Topic: 1, Partition: 3}, Subscription: "alone", For: noWorkersAfter, Why: "100 messages are not done"}},
		x.problems(protocol.ProblemNoWorkers).Cases)
	x.here["alone"] = "w"
	x.look(time.Second)
	require.Zero(t, x.problems(protocol.ProblemNoWorkers))
}

func TestProblemsAddUpAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newWorld()
		x.now = time.Now()
		pass := func(d time.Duration) { time.Sleep(d); x.look(d) }
		p, tp := x.w.cfg.Problems, protocol.TopicPartition{Topic: 2}
		p.Add(protocol.ProblemAlarmsSkipped, tp, "webhook", 1, "first")
		for i := range maxListed + 1 {
			p.Add(protocol.ProblemReceiptsDropped, tp, fmt.Sprint(i), 1, "no topic")
		}
		pass(problemRetention - time.Second)
		require.Len(t, x.problems(protocol.ProblemReceiptsDropped).Cases, maxListed)
		require.Equal(t, maxListed+1, x.problems(protocol.ProblemReceiptsDropped).Total)
		p.Add(protocol.ProblemAlarmsSkipped, tp, "webhook", 2, "second")
		pass(time.Second)
		require.Equal(t, []ProblemList{{protocol.ProblemAlarmsSkipped, []Stall{{TP: tp, Subscription: "webhook", Records: 3, For: problemRetention, Why: "second"}}, 1}},
			p.List(x.now))
		pass(problemRetention)
		require.Empty(t, p.List(x.now))
	})
}

func TestNearlyFullPartitionIsReported(t *testing.T) {
	x := newWorld()
	keys := keyindex.Summary{Config: keyindex.Config{MaxBytes: 1000, MaxLeases: 10}, Bytes: 899, Keys: 5}
	x.w.cfg.Led = func() []Partition { return []Partition{{Log: x.log, Keys: keys}} }
	x.look(0)
	require.Zero(t, x.problems(protocol.ProblemPartitionFull))
	keys.Bytes++
	x.look(time.Second)
	require.Equal(t, []Stall{{Why: "it holds 900 of at most 1000 bytes"}}, x.problems(protocol.ProblemPartitionFull).Cases)
	keys.Bytes, keys.Leases = 0, 10
	x.look(time.Second)
	require.Equal(t, []Stall{{For: time.Second, Why: "it holds 10 of at most 10 leases"}}, x.problems(protocol.ProblemPartitionFull).Cases)
	keys.Leases = 0
	x.look(time.Second)
	require.Zero(t, x.problems(protocol.ProblemPartitionFull))
}

func TestFullQueueIsReported(t *testing.T) {
	x := newWorld()
	var usage QueueUsage
	x.w.cfg.Led = func() []Partition { return []Partition{{Log: x.log, Queue: usage}} }
	for _, c := range []struct {
		usage QueueUsage
		why   string
	}{
		{QueueUsage{Bytes: 899, Limit: 1000}, ""},
		{QueueUsage{Bytes: 900, Limit: 1000}, "it holds 900 bytes and will refuse publishes at 1000; the topic has no subscription"},
		{QueueUsage{Bytes: 1000, Limit: 1000, Slowest: "billing"}, "it refuses publishes, because it holds 1000 bytes and the limit is 1000; the slowest subscription is billing"},
		{QueueUsage{}, ""},
	} {
		usage = c.usage
		x.look(time.Second)
		if found := x.problems(protocol.ProblemQueueFull); c.why == "" {
			require.Zero(t, found)
		} else {
			require.Len(t, found.Cases, 1)
			require.Equal(t, c.why, found.Cases[0].Why)
		}
	}
}

func TestUnclaimedMessagesAreReportedWhileTheyExist(t *testing.T) {
	x := newWorld()
	usage := QueueUsage{Unclaimed: 3, FirstUnclaimed: 7}
	x.w.cfg.Led = func() []Partition { return []Partition{{Log: x.log, Queue: usage}} }
	x.look(time.Second)
	require.Equal(t, "3 in all, the first at offset 7", x.problems(protocol.ProblemUnclaimed).Cases[0].Why)
	usage = QueueUsage{}
	x.look(time.Second)
	require.Zero(t, x.problems(protocol.ProblemUnclaimed))
}
