package consistency

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/trunkline/trunkline/protocol"
)

var calls = protocol.TopicPartition{Topic: 1}

// model is a partition. Each character of a log is one Raft entry: '.' is no command, a digit is a command without a record, and
// a letter is a record.
type model struct {
	now     Mark
	history History
	records []byte
	tables  string // state that the chain does not cover
	length  uint64 // of the log
}

func modelOf(log string) *model { return new(model).apply(log) }

func (m *model) apply(log string) *model {
	for _, c := range []byte(log) {
		if m.length++; c == '.' {
			continue
		}
		m.history.Advance(m.now, m.length, 4)
		m.now = Mark{m.length, sha256.Sum256(fmt.Append(m.now.Hash[:], m.length, c))}
		if c >= 'a' {
			m.records = append(m.records, c)
		}
	}
	return m
}

// restarted returns the model as it is after loading a checkpoint or a snapshot.
func (m *model) restarted() *model { m.history = History{}; return m }

func (m *model) Applied() uint64                    { return m.now.Index }
func (m *model) HashAt(index uint64) (Digest, bool) { return m.history.At(m.now, index) }

func (m *model) ItemAt(position uint64) Digest {
	if position >= uint64(len(m.records)) {
		return Digest{}
	}
	return Digest{m.records[position]}
}

func (m *model) Summary(tables bool) Summary {
	s := Summary{Now: m.now, Milestone: m.history.Milestone(), Next: uint64(len(m.records))}
	if s.Last = m.ItemAt(s.Next - 1); tables {
		s.Tables = sha256.Sum256(fmt.Append(nil, m.now, m.tables))
	}
	return s
}

func judgeBoth(a, b *model) outcome {
	x, y := a.Summary(true), b.Summary(true)
	return stronger(compareSummaries(a, &x, &y, true), compareSummaries(b, &y, &x, true)).Outcome
}

func TestEachKindOfProof(t *testing.T) {
	long := strings.Repeat("a", milestoneEvery+20)
	for name, c := range map[string]struct {
		a, b *model
		want outcome
	}{
		"equal":                        {modelOf("a.b1"), modelOf("a.b1").restarted(), identical},
		"one lags":                     {modelOf("ab"), modelOf("abcd"), samePrefix},
		"one is empty":                 {modelOf(""), modelOf("abcd"), samePrefix},
		"one lags far":                 {modelOf(long), modelOf(long + "bbbbbbbb"), sameMilestone},
		"one lags after a restart":     {modelOf("ab"), modelOf("abcd").restarted(), inconclusive},
		"other command":                {modelOf("a1b"), modelOf("a2b"), otherCommands},
		"command in place of none":     {modelOf("ab1"), modelOf("ab.1"), otherCommands},
		"other command long ago":       {modelOf("1" + long), modelOf("2" + long + "bbbbbbbb"), otherCommands},
		"other record, no same index":  {modelOf("ab"), modelOf("a.cd").restarted(), otherItems},
		"more commands, fewer records": {modelOf("abc"), modelOf("a.123").restarted(), otherProgress},
		"other tables":                 {modelOf("ab"), (&model{tables: "x"}).apply("ab"), otherTables},
	} {
		require.Equal(t, c.want, judgeBoth(c.a, c.b), name)
	}
}

// TestLagIsNeverADifference, whatever the two replicas have forgotten through restarts and snapshots (Inv1).
func TestLagIsNeverADifference(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		log := strings.Repeat(rapid.StringMatching(`[.1ab]{1,40}`).Draw(t, "log"), rapid.IntRange(1, 30).Draw(t, "times"))
		replica := func() *model {
			at := rapid.SliceOfN(rapid.IntRange(0, len(log)), 3, 3).Draw(t, "snapshot from, to, end")
			slices.Sort(at)
			m := modelOf(log[:at[1]])
			m.history = modelOf(log[:at[0]]).history
			return m.apply(log[at[1]:at[2]])
		}
		require.False(t, judgeBoth(replica(), replica()).differs())
	})
}

// TestTheLayoutIsFrozen: brokers of different releases exchange it.
func TestTheLayoutIsFrozen(t *testing.T) {
	e := entry{
		Topic: 1, Partition: 2, Ready: true, Verdict: verdict{otherItems, 12},
		Summary: Summary{Now: Mark{3, Digest{4}}, Milestone: Mark{5, Digest{6}}, Next: 7, Last: Digest{8}, Counters: [2]uint64{9, 10}, Tables: Digest{11}},
	}
	word := func(n int) string { return fmt.Sprintf("%016x", n) }
	hash := func(n int) string { return fmt.Sprintf("%02x%062x", n, 0) }
	want := word(0) + "01" + word(1) + "00000002" + "0100" + word(3) + hash(4) + word(5) + hash(6) + word(7) + hash(8) + word(9) + word(10) + hash(11) + "13" + word(12)
	require.Equal(t, want, fmt.Sprintf("%x", encode(requestPrefix, []entry{e})))
}

// world is a cluster whose requests are function calls.
type world struct {
	dir     string
	brokers map[protocol.BrokerID]*fakeBroker

	mu       sync.Mutex
	placed   []protocol.BrokerID // guarded by mu, like the following
	requests []int               // sizes
}

type fakeBroker struct {
	*Checker
	w        *world
	id       protocol.BrokerID
	replicas map[protocol.TopicPartition]*model
	answer   func(request []byte) ([]byte, error) // replaces the checker's
}

// newWorld has one broker for each log, with a replica of calls.
func newWorld(t testing.TB, logs ...string) *world {
	w := &world{dir: t.TempDir(), brokers: map[protocol.BrokerID]*fakeBroker{}}
	for i, log := range logs {
		b := &fakeBroker{w: w, id: protocol.BrokerID(i + 1), replicas: map[protocol.TopicPartition]*model{calls: modelOf(log)}}
		w.brokers[b.id], w.placed = b, append(w.placed, b.id)
		b.start()
	}
	return w
}

func (b *fakeBroker) start() {
	b.Checker = New(Config{Cluster: b, Fetch: b.fetch, Path: filepath.Join(b.w.dir, fmt.Sprint(b.id)), Log: slog.New(slog.DiscardHandler)})
}

func (b *fakeBroker) fetch(_ context.Context, to protocol.BrokerID, request []byte) ([]byte, error) {
	b.w.mu.Lock()
	b.w.requests = append(b.w.requests, len(request))
	b.w.mu.Unlock()
	if answer := b.w.brokers[to].answer; answer != nil {
		return answer(request)
	}
	return b.w.brokers[to].Answer(b.id, request), nil
}

func (b *fakeBroker) Hosted() (tps []protocol.TopicPartition) {
	for tp := range b.replicas {
		tps = append(tps, tp)
	}
	return tps
}

func (b *fakeBroker) Replica(tp protocol.TopicPartition) Replica {
	if m := b.replicas[tp]; m != nil {
		return m
	}
	return nil
}

func (b *fakeBroker) Peers(protocol.TopicPartition) ([]protocol.BrokerID, bool) {
	b.w.mu.Lock()
	defer b.w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(b.w.placed), func(id protocol.BrokerID) bool { return id == b.id }), true
}

// rounds runs two rounds on each broker, and returns which brokers then hold the partition.
func (w *world) rounds() (holding []protocol.BrokerID) {
	for range 2 {
		for _, id := range w.placed {
			w.brokers[id].round(context.Background())
		}
	}
	for _, id := range w.placed {
		if w.brokers[id].Diverged(calls) {
			holding = append(holding, id)
		}
	}
	return holding
}

func (w *world) addPartitions(n int) {
	for _, b := range w.brokers {
		for p := range n {
			b.replicas[protocol.TopicPartition{Topic: 2, Partition: protocol.Partition(p)}] = modelOf("abc")
		}
	}
}

func unreachable([]byte) ([]byte, error) { return nil, errors.New("connection refused") }

// TestEveryReplicaIsHeldUntilAllAgree: broker 3 lags behind the fork, so it has no proof of its own.
func TestEveryReplicaIsHeldUntilAllAgree(t *testing.T) {
	w := newWorld(t, "abc", "axy", "a")
	require.Equal(t, w.placed, w.rounds())
	require.Equal(t, []protocol.BrokerID{2}, w.brokers[1].Divergences()[0].Brokers)
	require.Empty(t, w.brokers[3].Divergences()[0].Brokers)

	w.brokers[2].replicas[calls] = nil
	require.Equal(t, w.placed, w.rounds(), "a replica that is starting refutes nothing")
	w.brokers[2].replicas[calls] = modelOf("ab")
	require.Empty(t, w.rounds())
}

// Both sides have committed entries that changed nothing, but in different terms.
func TestEqualStatesDoNotRefuteAConflictThatRaftStillHas(t *testing.T) {
	w := newWorld(t, "ab", "ab")
	refuses := true
	w.brokers[1].cfg.RefusesLeader = func(protocol.TopicPartition) bool { return refuses }
	w.brokers[1].Report(calls, 2, 2, "Raft says so")
	require.Contains(t, w.rounds(), protocol.BrokerID(1))
	refuses = false
	w.brokers[1].Verify(t.Context(), []protocol.TopicPartition{calls})
	require.False(t, w.brokers[1].Diverged(calls))
}

func TestAgreementBeforeTheForkRefutesNothing(t *testing.T) {
	long := strings.Repeat("a", milestoneEvery+20)
	w := newWorld(t, long+"1", long+"2")
	require.Len(t, w.rounds(), 2)
	w.brokers[2].replicas[calls].apply("33333333")
	require.Equal(t, sameMilestone, judgeBoth(w.brokers[1].replicas[calls], w.brokers[2].replicas[calls]))
	require.Len(t, w.rounds(), 2)
	require.Equal(t, Different, w.brokers[1].Verify(t.Context(), []protocol.TopicPartition{calls})[calls][0].Result)
}

func TestADivergenceSurvivesARestartUntilThePeerLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "ab", "ax")
		one := w.brokers[1]
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		one.Run(ctx)
		w.brokers[2].answer = unreachable
		one.start()
		one.round(t.Context())
		require.True(t, one.Diverged(calls))
		w.placed = w.placed[:1]
		require.Empty(t, w.rounds())

		require.NoError(t, os.WriteFile(one.cfg.Path, []byte(`[{"topic":1,"pe`), 0o600))
		one.start()
		require.Empty(t, one.Divergences(), "a damaged file does not stop the broker")
	})
}

func TestForgetIgnoresAComparisonUnderWay(t *testing.T) {
	w := newWorld(t, "ab", "ax")
	one, two := w.brokers[1], w.brokers[2]
	one.Report(calls, 2, 2, "Raft says so")
	two.answer = func(request []byte) ([]byte, error) { return two.Answer(1, request), one.Forget(calls) }
	one.round(t.Context())
	require.False(t, one.Diverged(calls))
	one.start()
	require.False(t, one.Diverged(calls))
}

func TestIdleReplicasCostNoRequest(t *testing.T) {
	w := newWorld(t, "ab", "ab")
	w.addPartitions(1000)
	w.rounds()
	w.requests = nil
	w.rounds()
	require.Empty(t, w.requests)

	w.brokers[1].replicas[calls].apply("c")
	w.brokers[1].round(t.Context())
	require.Equal(t, []int{len(requestPrefix) + entrySize}, w.requests)

	w.brokers[2].replicas[protocol.TopicPartition{Topic: 2}] = modelOf("xyz")
	w.brokers[1].PeerUp(2)
	w.brokers[1].round(t.Context())
	require.Len(t, w.brokers[1].Divergences(), 1, "a peer that has restarted is compared in full")
}

func TestTablesAreComparedOnceAReplicaIsIdle(t *testing.T) {
	w := newWorld(t, "ab", "ab")
	w.brokers[2].replicas[calls].tables = "x"
	w.brokers[1].round(t.Context())
	require.False(t, w.brokers[1].Diverged(calls))
	w.brokers[1].round(t.Context())
	require.True(t, w.brokers[1].Diverged(calls))
}

func TestConfirm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "ab", "abcdefgh", "a.xyzxyz")
		one := w.brokers[1]
		require.NoError(t, one.Confirm(t.Context(), calls, 2), "a replica that lags may be replaced")

		w.brokers[2].answer = unreachable
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorContains(t, one.Confirm(ctx, calls, 2), "not compared")

		require.ErrorIs(t, one.Confirm(t.Context(), calls, 3), ErrDiverged, "no round has run")
		require.True(t, w.brokers[3].Diverged(calls))
	})
}

func TestMalformedMessagesAreNoDifference(t *testing.T) {
	w := newWorld(t, "ab", "ab")
	_, err := parseAnswer(w.brokers[1].Answer(2, append(slices.Clone(requestPrefix), 1, 2, 3)), nil)
	require.Error(t, err)
	for _, answer := range [][]byte{nil, {0, 0}, {0, 0, 7}} {
		w.brokers[2].answer = func([]byte) ([]byte, error) { return answer, nil }
		require.Equal(t, NotCompared, w.brokers[1].Verify(t.Context(), []protocol.TopicPartition{calls})[calls][0].Result)
	}
}
