package meta

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

func opened(name string, now, forget int64) *command {
	return &command{producer: &initProducer{name: name, now: now, forget: forget}}
}

// The bytes are in logs on disk: they never change.
func TestProducerGolden(t *testing.T) {
	for want, c := range map[string]*command{
		"96020405a762696c6c696e67cd03e807": {producer: &initProducer{nonce: 5, name: "billing", now: 1000, forget: 7}},
		"94020e05a762696c6c696e67":         {forget: &forgetProducer{request: 5, name: "billing"}},
	} {
		require.Equal(t, want, hex.EncodeToString(c.encode()))
		got, err := decodeCommand(c.encode())
		require.NoError(t, err)
		require.Equal(t, c, got)
	}
}

// TestOpenedSnapshotGolden: the file is made by removing it and running the test, as that of TestSnapshotGolden.
func TestOpenedSnapshotGolden(t *testing.T) {
	s := statedState(t)
	require.Zero(t, s.apply(&command{producer: &initProducer{name: "before"}}).code)
	require.Zero(t, s.apply(raise(LevelSubscriptionExpiry, word(1, 1, 4), word(2, 1, 4))).code)
	require.Zero(t, s.apply(opened("billing", 1000, 0)).code)
	got := throughGolden(t, "testdata/snapshot.v4", s)
	require.Equal(t, s.producers, got.producers)
	require.EqualValues(t, 1000, got.producers["before"].opened, "it was dated by the first one opened after")
}

func TestForgetProducer(t *testing.T) {
	s := newState()
	first := s.apply(opened("a", 10, 0))
	require.Zero(t, first.code)
	require.False(t, protocol.ProducerID(first.a).Internal(), "those are for the brokers")
	forget := &command{forget: &forgetProducer{request: 7, name: "a"}}
	require.Zero(t, s.apply(forget).code)
	require.Zero(t, s.apply(forget).code, "a repeat of the same request")
	require.Equal(t, protocol.CodeNotFound, s.apply(&command{forget: &forgetProducer{request: 8, name: "a"}}).code)
	again := s.apply(opened("a", 10, 0))
	require.NotEqual(t, first.a, again.a, "it is another producer")
	require.EqualValues(t, 1, again.b)
}

// TestOldNamesMakeRoom: with a setting, and only when there is no room, the names go that were not opened for long. A replica that was started
// from a snapshot in between does the same.
func TestOldNamesMakeRoom(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	s := newState()
	require.Zero(t, s.apply(raise(LevelSubscriptionExpiry)).code)
	for i := range MaxNamedProducers {
		require.Zero(t, s.apply(opened(fmt.Sprint("p", i), int64(100+i/1000), 50)).code)
	}
	require.Zero(t, s.apply(opened("p0", 500, 0)).code, "known names are opened")
	require.Equal(t, protocol.CodeLimitExceeded, s.apply(opened("new", 500, 0)).code, "it is off")
	require.Equal(t, protocol.CodeLimitExceeded, s.apply(opened("new", 500, 100)).code, "nobody is so old")
	require.Len(t, s.producers, MaxNamedProducers)
	var b bytes.Buffer
	require.NoError(t, saveSnapshot(&b, s, nil))
	other, err := loadSnapshot(&b, nil)
	require.NoError(t, err)
	for _, c := range []*command{opened("new", 90, 102), opened("newer", 501, 102), opened("newest", 502, 103)} {
		require.Equal(t, s.apply(c), other.apply(c))
		require.Equal(t, s.producers, other.producers)
	}
	require.Len(t, s.producers, MaxNamedProducers-1999+3, "the first 2000, but p0")
	require.Contains(t, s.producers, "p0")
	require.NotContains(t, s.producers, "p1999")
}

// TestProducersOpenedLate: a broker that has not heard of the new level yet opens a name without the time, after others did with it. Replicas
// that were started from a snapshot since date it like those that were not.
func TestProducersOpenedLate(t *testing.T) {
	s := newState()
	require.Zero(t, s.apply(raise(LevelSubscriptionExpiry)).code)
	require.Zero(t, s.apply(opened("first", 1000, 0)).code)
	require.Zero(t, s.apply(opened("late", 0, 0)).code)
	var b bytes.Buffer
	require.NoError(t, saveSnapshot(&b, s, nil))
	other, err := loadSnapshot(&b, nil)
	require.NoError(t, err)
	for _, replica := range []*state{s, other} {
		require.Zero(t, replica.apply(opened("next", 2000, 0)).code)
		require.EqualValues(t, 2000, replica.producers["late"].opened)
	}
	require.Equal(t, s.producers, other.producers)
}
