package meta

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/wire"
)

// machineWith applies the registration of a broker and then the commands, from index 1 on.
func machineWith(t *testing.T, commands ...*command) *Machine {
	m := NewMachine()
	for i, c := range append([]*command{{broker: testBroker(1)}}, commands...) {
		_, err := m.Update(statemachine.Entry{Index: uint64(i + 1), Cmd: c.encode()})
		require.NoError(t, err)
	}
	return m
}

func creation(name string, request uint64) *command {
	return &command{create: &wire.CreateTopic{Name: name, Partitions: 1, Replicas: 1, RequestID: request}}
}

// TestTheSummaryIsFrozen: brokers of different releases compare these values.
func TestTheSummaryIsFrozen(t *testing.T) {
	s := machineWith(t, creation("calls", 7)).Summary(true)
	require.Equal(t, "2 0a2b40c8602ff2fac5498c26f65a711b2660b2285cb271d6cee4c360b6107f88 2 c6569ba9deb310675b53d8b7e3df4415181cf45667d2509950b0ec0c033bbc45 "+
		"[2 1] 060691df006445dd85167dd9f1f5914bf52fc1ee32223111f161ae0cd105ae57", fmt.Sprintf("%d %x %d %x %v %x", s.Now.Index, s.Now.Hash, s.Next, s.Last, s.Counters, s.Tables))
}

func TestTheDigestIgnoresTheWordingOfRefusals(t *testing.T) {
	a, b := machineWith(t, creation("calls", 7), creation("calls", 8)), machineWith(t, creation("calls", 7), creation("calls", 8))
	b.state.answers.each(func(a *cachedResult) { a.result.message += " in the words of another release" })
	require.Equal(t, a.Summary(true), b.Summary(true))
}

func TestTheDigestCoversProducers(t *testing.T) {
	opened := func(name string) *command { return &command{producer: &initProducer{nonce: 1, name: name}} }
	a, b := machineWith(t, opened("a"), creation("calls", 7)).Summary(true), machineWith(t, opened("b"), creation("calls", 7)).Summary(true)
	require.Equal(t, a.Now, b.Now)
	require.NotEqual(t, a.Tables, b.Tables)
}

func TestASnapshotKeepsTheDigestsButNotTheIndex(t *testing.T) {
	a, b := machineWith(t, creation("calls", 7), creation("logs", 8)), machineWith(t, creation("other", 9))
	require.NotEqual(t, a.ItemAt(1), b.Summary(true).Last, "they gave the same ID to different topics")
	var snapshot bytes.Buffer
	require.NoError(t, a.SaveSnapshot(&snapshot, nil, nil))
	require.NoError(t, b.RecoverFromSnapshot(&snapshot, nil, nil))
	want := a.Summary(true)
	want.Now.Index, want.Now.Hash = 0, [32]byte{}
	require.Equal(t, want, b.Summary(true))
}
