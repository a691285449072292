package meta

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
)

// sourceState has four brokers, an ordinary and a managed topic, a move, a producer and an MQTT mapping.
func sourceState(t *testing.T) *state {
	s := newState()
	s.apply(raise(LevelSafeguards))
	for id := 1; id <= 4; id++ {
		b := stating(id, LevelFirst, LevelSafeguards)
		b.Founder, b.Kafka = id <= 3, "kafka:7403"
		require.Zero(t, s.apply(&command{broker: b}).code)
	}
	for _, c := range []*command{
		create("orders", 8, 3, 1), create("managed", 2, 0, 2), {producer: &initProducer{nonce: 1, name: "p"}},
		{mapping: &setMQTTMapping{broker: 2, topic: "mqtt"}},
		{begin: &beginMove{MoveSpec: MoveSpec{TP: Metadata, Add: 4, Brokers: []protocol.BrokerID{1, 2, 3}}}},
	} {
		require.Empty(t, s.apply(c).message)
	}
	return s
}

func beginOn(t *testing.T, s *state, timeline archive.Timeline, ids ...protocol.BrokerID) {
	timeline.TimeMs = 5000
	for _, id := range ids {
		timeline.Members = append(timeline.Members, archive.Member{Broker: id, DirID: fmt.Sprintf("%032x", uint64(id)), Raft: "new:1"})
	}
	c, err := decodeCommand(TimelineCommand(&timeline))
	require.NoError(t, err)
	require.Empty(t, s.apply(c).message)
	once := s.digest()
	s.apply(c)
	require.Equal(t, once, s.digest(), "the command is idempotent")
	require.Equal(t, s.image, roundTrip(t, s).image)
}

func TestATimelineMovesEverythingToItsMembers(t *testing.T) {
	for _, ids := range [][]protocol.BrokerID{{1}, {9}, {4, 2}, {1, 2, 3, 4}, {7, 8, 9}, {1, 5, 6, 7, 8}} {
		s := sourceState(t)
		before, untouched := s.image, roundTrip(t, s).image
		beginOn(t, s, archive.Timeline{ID: "b", Number: 1}, ids...)
		require.Equal(t, untouched, before, "a published image never changes")
		require.Empty(t, s.image.Moves())
		require.Empty(t, s.image.retired)
		require.Len(t, s.image.Meta.Replicas, min(3, len(ids)))
		for i, p := range s.image.byID.Get(1).Partitions {
			require.Len(t, p.Replicas, min(3, len(ids)))
			for _, id := range ids {
				if r, had := before.byID.Get(1).Partitions[i].On(id); had {
					require.Contains(t, p.Replicas, r)
				}
			}
		}
		require.Equal(t, 3, s.image.byID.Get(1).Replicas)
		require.Equal(t, min(3, len(ids)), s.image.byID.Get(2).Replicas)
		var snapshot bytes.Buffer
		require.NoError(t, saveSnapshot(&snapshot, s, nil))
		require.NotContains(t, snapshot.String(), ":740", "an address of the source has survived")
	}
}

func TestATimelineOnSurvivorsRetiresTheOthers(t *testing.T) {
	s := sourceState(t)
	survivor := archive.Member{Broker: 4, DirID: testBroker(4).DirID.String(), Raft: "h4:7401"}
	beginOn(t, s, archive.Timeline{Forced: true, Generation: 1, Members: []archive.Member{survivor}})
	require.Equal(t, []protocol.BrokerID{1, 2, 3}, s.image.retired)
	require.Equal(t, []protocol.BrokerID{4}, s.image.Meta.Brokers())
}

func TestRestoresOfOneCutNeverReuseANumber(t *testing.T) {
	use := func(s *state, name string) [5]uint64 {
		topic := s.apply(create(name, 1, 1, 0))
		return [5]uint64{
			topic.version, topic.a, s.image.NextShard,
			s.apply(&command{producer: &initProducer{name: name}}).a, s.apply(&command{producer: &initProducer{name: "p"}}).b,
		}
	}
	var highest [5]uint64
	for generation := range uint32(3) {
		s := sourceState(t)
		beginOn(t, s, archive.Timeline{ID: "b", Number: generation, Generation: generation, Forced: true}, 1)
		for i, n := range use(s, "first") {
			require.Greater(t, n, highest[i], "counter %d", i)
		}
		highest = use(s, "second")
	}
}

func TestSealedMetadataOnlyLetsBrokersRestart(t *testing.T) {
	s := sourceState(t)
	for _, id := range []string{"a", "too late"} {
		s.apply(&command{timeline: &timelineCommand{kind: kindNameTimeline, Timeline: Timeline{ID: id}}})
	}
	unseal := &command{timeline: &timelineCommand{kind: kindSeal, request: 10}}
	s.apply(unseal)
	s.apply(&command{timeline: &timelineCommand{kind: kindSeal, request: 11, Timeline: Timeline{SealedFor: "b"}}})
	s.apply(unseal)
	require.Equal(t, Timeline{ID: "a", SealedFor: "b"}, s.image.Timeline)

	refused := []*command{create("new", 1, 1, 12), {producer: &initProducer{name: "p"}}, {identity: &setIdentity{name: "alice"}}}
	for _, c := range refused {
		require.True(t, s.apply(c).code.Retryable())
	}
	require.Zero(t, s.apply(create("orders", 8, 3, 1)).code, "it was created before the seal")
	next := roundTrip(t, s)
	require.Zero(t, s.apply(&command{broker: stating(1, LevelFirst, LevelSafeguards)}).code)
	require.Zero(t, s.apply(&command{identity: &setIdentity{name: access.Local(1)}}).code)

	beginOn(t, next, archive.Timeline{ID: "b", Number: 1}, 1, 2, 3)
	require.Greater(t, next.image.Version, s.image.Version)
	require.Equal(t, s.image.NextTopic, next.image.NextTopic)
	for _, c := range refused {
		require.Zero(t, next.apply(c).code)
	}
}

func TestAPlannedTimelineKeepsTheTimesOfTheLastLoss(t *testing.T) {
	s := sourceState(t)
	require.Zero(t, s.recover(&Recovery{Generation: 1, TimeMs: 2000, LostSinceMs: 1000}).code)
	beginOn(t, s, archive.Timeline{ID: "b", Number: 1}, 1)
	require.Equal(t, Timeline{ID: "b", Number: 1, Generation: 1, TimeMs: 5000, RecoveredMs: 2000, LostSinceMs: 1000}, s.image.Timeline)
}

func TestOnlyTheProducersOfImportsAreMarked(t *testing.T) {
	imports := func(s *state, name string) bool {
		return protocol.ProducerID(s.apply(&command{producer: &initProducer{name: name}}).a).Imports()
	}
	s := sourceState(t)
	require.True(t, imports(s, "import-00c0ffee00c0ffee-7"))
	require.False(t, imports(s, "import-orders-7"))
	require.False(t, imports(newState(), "import-00c0ffee00c0ffee-7"), "commands of earlier levels keep their results")
	require.Equal(t, s.digest(), roundTrip(t, s).digest())
}
