package alarm

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
)

// scenario is a cluster that is looked at about once a second.
type scenario struct {
	t     *testing.T
	now   time.Time
	state State
	eval  *evaluator
	said  []string // events, without renewals
}

func newScenario(t *testing.T) *scenario {
	return &scenario{t: t, now: time.Date(2026, 3, 1, 8, 0, 0, 0, time.UTC), eval: newEvaluator()}
}

// tell appends an event to the topic, as JSON.
func (p *scenario) tell(e Event) bool {
	text, err := json.Marshal(e)
	require.NoError(p.t, err)
	var read Event
	require.NoError(p.t, json.Unmarshal(text, &read))
	return p.state.Apply(read)
}

func (p *scenario) act(do Action) {
	e, err := p.state.Act(p.now, do)
	require.NoError(p.t, err)
	require.True(p.t, p.tell(e))
}

// see looks at the same for a while and returns what was said.
func (p *scenario) see(span time.Duration, found ...health.Finding) string {
	p.said = nil
	for end := p.now.Add(span); p.now.Before(end); p.now = p.now.Add(max(time.Second, span/500)) {
		for _, e := range p.eval.evaluate(p.now, &p.state, found) {
			require.Equal(p.t, e.Kind != Renewed, p.tell(e), "%s %s", e.Kind, e.Alarm.ID)
			if e.Kind != Renewed {
				p.said = append(p.said, fmt.Sprintf("%s %s %s", e.Kind, e.Alarm.ID, e.Alarm.Severity))
			}
		}
	}
	return strings.Join(p.said, "; ")
}

func dead(ids ...protocol.BrokerID) []health.Finding {
	c := healthtest.Healthy()
	for _, id := range ids {
		healthtest.Kill(c, id, 5*time.Second)
	}
	for _, b := range c.Brokers {
		if b.Err == nil {
			ailing := []client.UnhealthyPartition{{Topic: 1, Partition: 1, Brokers: ids}}
			leader := health.Find(c.Brokers, b.ID)
			leader.Behind, leader.BehindTotal = ailing, 1
		}
	}
	return c.Diagnose()
}

func TestADeadBrokerIsOneAlarm(t *testing.T) {
	p := newScenario(t)
	found := dead(3)
	require.Greater(t, len(found), 2)
	require.Equal(t, "raised broker/3/broker_unreachable major", p.see(time.Hour, found...))
	active := p.state.Active()
	require.Len(t, active, 1)
	require.Len(t, active[0].Consequences, len(found)-1)

	c := healthtest.Healthy() // it is back, and its replicas catch up
	c.Brokers[0].Behind, c.Brokers[0].BehindTotal = []client.UnhealthyPartition{{Topic: 1, Partition: 1, Brokers: []protocol.BrokerID{3}}}, 1
	require.Equal(t, "", p.see(8*time.Second, c.Diagnose()...))
	require.Equal(t, "cleared broker/3/broker_unreachable major", p.see(time.Hour))
	require.Empty(t, p.state.Active())
}

func TestTheWorstConsequenceCounts(t *testing.T) {
	p := newScenario(t)
	p.see(time.Minute, dead(3)...)
	p.act(Action{Kind: Acknowledged, Alarm: "broker/3/broker_unreachable", By: "eve"})
	require.Equal(t, "eve", p.state.Active()[0].Acknowledged.By)
	require.Equal(t, "raised broker/2/broker_unreachable critical", p.see(time.Minute, dead(2, 3)...))
	require.Equal(t, []string{"broker/2/broker_unreachable", "broker/3/broker_unreachable"}, ids(p.state.Active()))
	require.NotNil(t, p.state.Active()[1].Acknowledged)
	require.Equal(t, "changed broker/3/broker_unreachable critical; cleared broker/2/broker_unreachable critical", p.see(time.Minute, func() []health.Finding {
		found := dead(3)
		for i := range found {
			if found[i].Code == "metadata_last_straw" {
				found[i].Severity = health.Critical
			}
		}
		return found
	}()...))
	require.Nil(t, p.state.Active()[0].Acknowledged, "it was acknowledged when it was less bad")
}

func ids(all []Alarm) (out []string) {
	for _, a := range all {
		out = append(out, a.ID)
	}
	return out
}

// TestFlapping checks that a flapping alarm stays raised for longer each time.
func TestFlapping(t *testing.T) {
	p := newScenario(t)
	require.Empty(t, p.see(raiseDelay-time.Second, dead(3)...), "a restart")
	require.Empty(t, p.see(time.Hour))
	events := 0
	for range 60 { // an hour of a process that runs for 40 s and is gone for 20
		p.see(20*time.Second, dead(3)...)
		events += len(p.said)
		p.see(40 * time.Second)
		events += len(p.said)
	}
	require.LessOrEqual(t, events, 7)
	require.NotZero(t, p.state.alarms["broker/3/broker_unreachable"].Returns)
	p.see(time.Hour)
	require.Empty(t, p.state.Active())
}

func TestSeveritySettles(t *testing.T) {
	p := newScenario(t)
	c := healthtest.Healthy()
	c.Brokers[1].DiskFree = 1 << 29
	full := c.Diagnose()
	c.Brokers[1].DiskFree = 3 << 29
	filling := c.Diagnose()
	require.Equal(t, "raised broker/2/disk_space major", p.see(time.Minute, filling...))
	require.Empty(t, p.see(raiseDelay, full...))
	require.Equal(t, "changed broker/2/disk_space critical", p.see(time.Second, full...))
	require.Empty(t, p.see(5*time.Second, filling...))
	require.Empty(t, p.see(5*time.Second, full...))
	require.Equal(t, "changed broker/2/disk_space major", p.see(time.Minute, filling...))
}

// TestInformationalFindings checks that they raise an alarm only if they last.
func TestInformationalFindings(t *testing.T) {
	p := newScenario(t)
	c := healthtest.Healthy()
	c.Moving = 1
	require.Empty(t, p.see(raiseDelayInfo, c.Diagnose()...))
	require.Equal(t, "raised cluster/moves warning", p.see(time.Minute, c.Diagnose()...))
}

func TestShelved(t *testing.T) {
	p := newScenario(t)
	const id = "broker/3/broker_unreachable"
	p.see(time.Minute, dead(3)...)
	require.Equal(t, 1, p.state.Count()["major"])
	p.act(Action{Kind: Shelved, Alarm: id, By: "eve", Comment: "new disk", For: time.Hour})
	require.Zero(t, p.state.Count()["major"])
	p.see(20 * time.Minute)
	require.Equal(t, "raised "+id+" major", p.see(20*time.Minute, dead(3)...))
	require.Equal(t, "new disk", p.state.Active()[0].Shelved.Comment, "it is shelved although it was cleared")
	require.Equal(t, "unshelved "+id+" major", p.see(time.Hour, dead(3)...))
	require.Equal(t, 1, p.state.Count()["major"])
}

// TestActiveAlarmsOutliveRetention: whoever reads only the last events knows every alarm that stands or is shelved.
func TestActiveAlarmsOutliveRetention(t *testing.T) {
	p := newScenario(t)
	p.eval.renew = time.Hour
	p.see(time.Minute, dead(3)...)
	p.act(Action{Kind: Acknowledged, Alarm: "broker/3/broker_unreachable", By: "eve"})
	var late State
	found := dead(3)
	for i := range 2 * 360 {
		for _, e := range p.eval.evaluate(p.now, &p.state, found) {
			p.tell(e)
			if i > 360 {
				late.Apply(e)
			}
		}
		p.now = p.now.Add(10 * time.Second)
	}
	require.Equal(t, p.state.Active()[0].Acknowledged, late.Active()[0].Acknowledged)
	require.Len(t, p.state.History(10), 2, "history says nothing twice")
}

// TestAnySequence: whatever comes and goes, and however often the watcher is replaced, nothing is raised that stands, and in the end exactly that
// stands which is true.
func TestAnySequence(t *testing.T) {
	for seed := range testsize.Seeds(50, 8) {
		r := rand.New(rand.NewPCG(seed, 0))
		p := newScenario(t)
		var now []health.Finding
		for range 40 {
			c := healthtest.Healthy()
			for _, id := range []protocol.BrokerID{1, 2, 3} {
				switch r.IntN(8) {
				case 0:
					healthtest.Kill(c, id, time.Minute)
				case 1:
					c.Brokers[id-1].DiskFree = uint64(r.IntN(3)) << 29
				case 2:
					c.Brokers[id-1].NotReady = "replicas are starting"
				case 3:
					c.Brokers[id-1].ClockAhead = time.Hour
				}
			}
			now = c.Diagnose()
			if r.IntN(5) == 0 {
				p.eval = newEvaluator() // of another broker
			}
			p.see(time.Duration(r.IntN(40))*time.Second, now...) // fails if an event does not fit
		}
		p.see(time.Hour, now...)
		want := []string{}
		for _, c := range rootCauses(now, nil) {
			want = append(want, c.ID()+" "+c.severity().String())
		}
		got := []string{}
		for _, a := range p.state.Active() {
			away := p.state.alarms[a.Resource+"/"+unreachable]
			if away != nil && away.Active() && slices.Contains(selfReported, a.Type) {
				continue // nobody knows
			}
			got = append(got, a.ID+" "+a.Severity.String())
		}
		slices.Sort(want)
		slices.Sort(got)
		require.Equal(t, want, got, "seed %d", seed)
	}
}

func TestHistoryIsBounded(t *testing.T) {
	p := newScenario(t)
	p.see(time.Minute, dead(3)...)
	for i := range 2 * MaxHistory {
		p.act(Action{Kind: Acknowledged, Alarm: "broker/3/broker_unreachable", Comment: fmt.Sprint(i)})
	}
	history := p.state.History(MaxHistory + 1)
	require.Len(t, history, MaxHistory)
	require.Equal(t, fmt.Sprint(2*MaxHistory-1), history[0].Comment)
	require.Less(t, len(p.state.history), 2*MaxHistory)
}

// TestTwoWatchers at once do no harm: what the second says again changes nothing.
func TestTwoWatchers(t *testing.T) {
	p := newScenario(t)
	other, found := newEvaluator(), dead(3)
	for range 60 {
		both := append(p.eval.evaluate(p.now, &p.state, found), other.evaluate(p.now, &p.state, found)...)
		for _, e := range both {
			p.tell(e)
		}
		p.now = p.now.Add(time.Second)
	}
	require.Len(t, p.state.History(10), 1)
	require.Len(t, p.state.Active(), 1)
}

func TestSeveritiesAreText(t *testing.T) {
	for _, s := range Severities {
		var back Severity
		require.NoError(t, back.UnmarshalText([]byte(s)))
		require.Equal(t, s, back.String())
	}
	require.Error(t, new(Severity).UnmarshalText([]byte("bad")))
}

// TestTablesNameFindings that there are: one that is misspelt would never count.
func TestTablesNameFindings(t *testing.T) {
	files, err := filepath.Glob("../health/*.go")
	require.NoError(t, err)
	var source strings.Builder
	for _, f := range append(files, "../../../protocol/status.go") { // the kinds of problems are codes too
		text, err := os.ReadFile(f)
		require.NoError(t, err)
		source.Write(text)
	}
	codes := slices.Concat(majorCodes, slices.Collect(maps.Keys(alarmTypes)), rootCauseTypes[1:], selfReported)
	for _, code := range codes {
		if slices.Contains(slices.Collect(maps.Values(alarmTypes)), code) {
			continue
		}
		before, _, _ := strings.Cut(code, "_end") // some are put together
		require.True(t, strings.Contains(source.String(), `"`+code+`"`) || strings.Contains(source.String(), `"`+before+`"`), code)
	}
}

// TestADeadBrokerClearsNothing: that it no longer reports its full disk does not empty the disk.
func TestADeadBrokerClearsNothing(t *testing.T) {
	p := newScenario(t)
	c := healthtest.Healthy()
	c.Brokers[2].DiskFree = 1 << 29
	require.Equal(t, "raised broker/3/disk_space critical", p.see(time.Minute, c.Diagnose()...))
	require.Equal(t, "raised broker/3/broker_unreachable major", p.see(time.Hour, dead(3)...))
	require.Equal(t, "cleared broker/3/broker_unreachable major", p.see(time.Minute, c.Diagnose()...))
	require.Equal(t, "cleared broker/3/disk_space critical", p.see(time.Minute))
}

// TestOneBrokerReturnsAndAnotherDies: what both cause stands under the one that is dead.
func TestOneBrokerReturnsAndAnotherDies(t *testing.T) {
	c := healthtest.Healthy()
	healthtest.Kill(c, 3, time.Minute)
	c.Brokers[0].Behind, c.Brokers[0].BehindTotal = []client.UnhealthyPartition{{Topic: 1, Partition: 1, Brokers: []protocol.BrokerID{2, 3}}}, 1
	all := rootCauses(c.Diagnose(), []Condition{{Resource: "broker/2", Type: unreachable}})
	require.Len(t, all, 1)
	require.True(t, slices.ContainsFunc(all[0].consequences, func(c Condition) bool { return c.Type == "under_replicated" }))
}

func TestTheClockIsSetBack(t *testing.T) {
	p := newScenario(t)
	require.Empty(t, p.see(time.Second, dead(3)...))
	p.now = p.now.Add(-time.Hour)
	require.Equal(t, "raised broker/3/broker_unreachable major", p.see(time.Minute, dead(3)...))
}

// TestEventsOfOtherPrograms, as one that somebody publishes to try a webhook, are passed over or cleared.
func TestEventsOfOtherPrograms(t *testing.T) {
	for _, text := range []string{
		`{"event": "raised", "alarm": {"id": "test", "severity": "minor"}}`,
		`{"event": "raised", "alarm": {"id": "test"}}`,
		`{"event": "raised", "alarm": {"id": "test", "severity": "minor", "consequences": [{}]}}`,
		`{"event": "raised", "alarm": {"id": "test", "severity": "minor", "returns": -1}}`,
		`{"event": "raised", "alarm": {"id": "test", "severity": "minor", "raised": "2026-03-01T08:00:00+24:00"}}`,
	} {
		p := newScenario(t)
		if e, ok := parse(&client.Message{Record: client.Record{Value: []byte(text)}}); ok {
			p.state.Apply(e)
		}
		p.see(time.Minute)
		require.Empty(t, p.state.Active(), text)
	}
}
