package kafkagroup

import (
	"maps"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
)

// kafkaOffsets models Kafka's coordinator. Each write has a greater offset than those before it, so the latest wins.
type kafkaOffsets struct {
	committed map[protocol.TopicID]int64
	pending   map[protocol.ProducerID]map[protocol.TopicID]int64
}

func (k *kafkaOffsets) delete(topics ...protocol.TopicID) {
	for _, topic := range topics {
		delete(k.committed, topic)
		for _, offsets := range k.pending {
			delete(offsets, topic)
		}
	}
}

func (k *kafkaOffsets) end(producer protocol.ProducerID, commit bool) {
	for topic, offset := range k.pending[producer] {
		if commit {
			k.committed[topic] = max(k.committed[topic], offset)
		}
	}
	delete(k.pending, producer)
}

func (k *kafkaOffsets) check(w *world, seed uint64, step int64) {
	found, pending, err := w.StableOffsets(w.Context(), Caller{}, name, nil)
	require.NoError(w, err)
	committed, unstable := map[protocol.TopicID]int64{}, map[protocol.TopicPartition]bool{}
	for _, o := range found {
		committed[o.Partition.Topic] = o.Offset.Offset
	}
	for _, offsets := range k.pending {
		for topic := range offsets {
			unstable[protocol.TopicPartition{Topic: topic}] = true
		}
	}
	require.Equal(w, k.committed, committed, "seed %d, step %d", seed, step)
	require.True(w, maps.Equal(unstable, pending), "seed %d, step %d: %v are pending, not %v", seed, step, pending, unstable)
}

func TestOffsetsAreOrderedAsInKafka(t *testing.T) {
	for seed := range testsize.Seeds(20, 4) {
		simulate(t, func(w *world) {
			rng, producers := rand.New(rand.NewPCG(seed, 0)), []protocol.ProducerID{1, 2, 3}
			k := kafkaOffsets{map[protocol.TopicID]int64{}, map[protocol.ProducerID]map[protocol.TopicID]int64{}}
			for step := int64(1); step <= 200; step++ {
				topic, producer := protocol.TopicID(1+rng.IntN(3)), &producers[rng.IntN(len(producers))]
				switch action := rng.IntN(20); {
				case action < 4:
					require.NoError(w, w.outsider(name).commit(at(topic, step)))
					k.committed[topic] = step
				case action < 11:
					r := CommitRequest{Group: name, Generation: -1, Offsets: []Offset{at(topic, step), at(topic+1, step)}}
					r.Transaction = &state.Transaction{Producer: *producer, Number: 1, Deadline: math.MaxInt64}
					require.NoError(w, w.Commit(w.Context(), Caller{}, r))
					if k.pending[*producer] == nil {
						k.pending[*producer] = map[protocol.TopicID]int64{}
					}
					k.pending[*producer][topic], k.pending[*producer][topic+1] = step, step
				case action < 16:
					require.NoError(w, w.part.Finish(*producer, action < 15))
					k.end(*producer, action < 15)
					*producer += 3
				case action < 18:
					_, _ = w.DeleteOffsets(w.Context(), Caller{}, name, []protocol.TopicPartition{{Topic: topic}}) // it may not exist
					k.delete(topic)
				case action < 19:
					_ = w.Delete(w.Context(), Caller{}, name)
					k.delete(1, 2, 3, 4)
				default:
					w.failover()
				}
				k.check(w, seed, step)
			}
		})
	}
}
