package state

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/protocol"
)

func TestProducerRunsMerge(t *testing.T) {
	p := &producer{}
	p.record(10, 5)
	p.record(15, 5)
	require.Equal(t, []run{{seq: 0, offset: 10, count: 10}}, p.runs)
	p.record(21, 1) // another producer took offset 20
	require.Equal(t, []run{{0, 10, 10}, {10, 21, 1}}, p.runs)
	require.EqualValues(t, 11, p.next)

	o, ok := p.find(3, 7)
	require.True(t, ok)
	require.EqualValues(t, 13, o)
	_, ok = p.find(9, 2) // straddles two runs: no single offset is true
	require.False(t, ok)
}

func TestProducerRunsAreBounded(t *testing.T) {
	p := &producer{}
	for i := range runsPerProducer + 5 {
		p.record(protocol.Offset(2*i), 1)
	}
	require.Len(t, p.runs, runsPerProducer)
	_, ok := p.find(4, 1)
	require.False(t, ok, "forgotten")
	o, ok := p.find(5, 1)
	require.True(t, ok)
	require.EqualValues(t, 10, o)
	require.LessOrEqual(t, cap(p.runs), 2*runsPerProducer)
}

func TestProducerTableForgetsInLogOrder(t *testing.T) {
	const named = protocol.NamedProducerBit
	tab := newProducerTable(4, new(history.Log))
	for _, id := range []protocol.ProducerID{1, 2, named | 3, 4} {
		require.NotNil(t, tab.admit(id, 0))
	}
	tab.touch(tab.byID[1])
	tab.touch(tab.byID[named|3])
	require.NotNil(t, tab.admit(5, 0)) // forgets 2
	require.NotContains(t, tab.byID, protocol.ProducerID(2))
	require.NotNil(t, tab.admit(6, 0)) // forgets 4
	require.NotContains(t, tab.byID, protocol.ProducerID(4))
	var order []protocol.ProducerID
	for _, p := range tab.ordered() {
		order = append(order, p.id)
	}
	require.Equal(t, []protocol.ProducerID{named | 3, 1, 5, 6}, order)
}

func TestUndatedTableNeverForgetsNamed(t *testing.T) {
	tab := newProducerTable(2, new(history.Log))
	require.NotNil(t, tab.admit(protocol.NamedProducerBit|1, 0))
	require.NotNil(t, tab.admit(7, 0))
	require.NotNil(t, tab.admit(protocol.NamedProducerBit|2, 0)) // forgets 7
	require.Nil(t, tab.admit(8, 0))
	require.Nil(t, tab.admit(protocol.NamedProducerBit|3, 0))
	require.Len(t, tab.byID, 2)
}

// TestNamedProducersLeaveRoom: however many names there are, anonymous producers get in, and a new name does when an old one is idle.
func TestNamedProducersLeaveRoom(t *testing.T) {
	const named = protocol.NamedProducerBit
	tab := newProducerTable(20, new(history.Log))
	for id := range protocol.ProducerID(20) {
		require.NotNil(t, tab.admit(named|(id+1), 0))
	}
	require.Nil(t, tab.admit(1, 0))
	tab.now = 1_000_000
	tab.startTrackingUse()
	for id := range protocol.ProducerID(3) {
		require.NotNil(t, tab.admit(id+1, 0))
	}
	require.NotContains(t, tab.byID, protocol.ProducerID(1), "there is room for a tenth")
	require.Len(t, tab.byID, 22)

	tab.now += namedProducerExpiry - 1
	tab.touch(tab.byID[named|1])
	require.Nil(t, tab.admit(named|21, 0))
	tab.now++
	require.NotNil(t, tab.admit(named|21, 0))
	require.NotContains(t, tab.byID, named|2, "least recently used")
	require.Contains(t, tab.byID, named|1)
	require.Len(t, tab.byID, 22)
}

// TestClockAheadKeepsNoName: a leader whose clock was ahead used producers "in the future".
func TestClockAheadKeepsNoName(t *testing.T) {
	const named = protocol.NamedProducerBit
	tab := newProducerTable(1, new(history.Log))
	tab.now = 100 * namedProducerExpiry
	tab.startTrackingUse()
	require.NotNil(t, tab.admit(named|1, 0))
	tab.now = namedProducerExpiry
	require.Nil(t, tab.admit(named|2, 0))
	tab.now += namedProducerExpiry
	require.NotNil(t, tab.admit(named|2, 0))
}

// TestProducerTableProperty compares the linked list with a slice.
func TestProducerTableProperty(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		tab := newProducerTable(4, new(history.Log))
		var order []protocol.ProducerID // least recently used first
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			id := protocol.ProducerID(rapid.IntRange(1, 8).Draw(t, "id"))
			if p := tab.byID[id]; p != nil {
				tab.touch(p)
				order = slices.DeleteFunc(order, func(o protocol.ProducerID) bool { return o == id })
			} else {
				tab.admit(id, 0)
				if len(order) == 4 {
					order = order[1:]
				}
			}
			order = append(order, id)
			var got []protocol.ProducerID
			for _, p := range tab.ordered() {
				got = append(got, p.id)
			}
			if !slices.Equal(got, order) {
				t.Fatalf("order is %v, want %v", got, order)
			}
		}
	})
}

func TestProducerTableKnowsWhenItMayHaveEvicted(t *testing.T) {
	tab := newProducerTable(3, new(history.Log))
	tab.tracksUse = true
	for id := range protocol.ProducerID(3) {
		require.False(t, tab.turnedOverWithin(1<<40), "a table with room has evicted nobody")
		tab.now += 100
		require.NotNil(t, tab.admit(id+1, 0))
	}
	require.False(t, tab.turnedOverWithin(199), "an older producer would have gone first")
	require.True(t, tab.turnedOverWithin(200))
	tab.now += 1000
	require.False(t, tab.turnedOverWithin(200), "nobody has come since")
}
