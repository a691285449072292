package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// kafkaStep is a batch of five records, and the result that it must get.
type kafkaStep struct {
	why      string
	id       protocol.ProducerID
	epoch    protocol.ProducerEpoch
	sequence protocol.Sequence
	want     Result
}

// runKafkaSteps restarts from a checkpoint after every step.
func runKafkaSteps(t *testing.T, steps []kafkaStep) {
	p := &compacted{t: t, s: New(10, 10)}
	for _, step := range steps {
		h := batch.Header{Kafka: true, Producer: step.id, ProducerEpoch: step.epoch, BaseSequence: step.sequence, Count: 5}
		got, appended := p.s.Append(&h, 1)
		require.Equal(t, step.want, got, step.why)
		require.Equal(t, got.Code == 0 && got.B == 0, appended, step.why)
		p.restart()
	}
}

func outOfSequence(expected uint64) Result {
	return Result{Code: protocol.CodeOutOfSequence, A: expected}
}

func TestKafkaSequences(t *testing.T) {
	named := protocol.InternalProducer("kafka")
	runKafkaSteps(t, []kafkaStep{
		{"the second batch overtakes the first", 1, 0, 5, outOfSequence(0)},
		{"first", 1, 0, 0, Result{A: 0}},
		{"another producer", 2, 4, 0, Result{A: 5}},
		{"second", 1, 0, 5, Result{A: 10}},
		{"duplicate", 1, 0, 0, Result{A: 0, B: 1}},
		{"gap", 1, 0, 15, outOfSequence(10)},
		{"overlaps the end", 1, 0, 8, outOfSequence(10)},
		{"a new epoch must begin at 0", 1, 1, 10, outOfSequence(0)},
		{"which has not ended the old epoch", 1, 0, 5, Result{A: 10, B: 1}},
		{"a new epoch is no duplicate", 1, 1, 0, Result{A: 15}},
		{"duplicate in the new epoch", 1, 1, 0, Result{A: 15, B: 1}},
		{"stale epoch", 1, 0, 10, Result{Code: protocol.CodeProducerFenced, A: 1}},
		{"no producer", 0, 0, 0, Result{Code: protocol.CodeInvalidRequest}},
		{"the broker's producer", named, 1, 0, Result{A: 20}},
		{"continues across epochs", named, 2, 5, Result{A: 25}},
	})
}

func TestEvictedKafkaProducerContinuesAndWraps(t *testing.T) {
	var steps []kafkaStep
	for id := range protocol.ProducerID(11) {
		steps = append(steps, kafkaStep{"fills the table", id + 1, 0, 0, Result{A: 5 * uint64(id)}})
	}
	const last = batch.KafkaSequences - 2
	runKafkaSteps(t, append(steps, []kafkaStep{
		{"the evicted producer continues", 1, 0, last, Result{A: 55}},
		{"what came before is not acknowledged", 1, 0, last - 5, Result{Code: protocol.CodeProducerUnknown}},
		{"gap after the wrap", 1, 0, 8, outOfSequence(3)},
		{"after the wrap", 1, 0, 3, Result{A: 60}},
		{"duplicate across the wrap", 1, 0, last, Result{A: 55, B: 1}},
		{"duplicate after the wrap", 1, 0, 3, Result{A: 60, B: 1}},
	}...))
}

func TestAnEvictedKafkaProducerMustBeResumed(t *testing.T) {
	p := &compacted{t: t, s: New(10, 10)}
	send := func(id protocol.ProducerID, sequence protocol.Sequence) Result {
		p.restart()
		p.s.BeginOps(&Command{version: VersionSafeguards})
		r, _ := p.s.Append(&batch.Header{Kafka: true, Producer: id, BaseSequence: sequence, Count: 1}, 1)
		return r
	}
	require.Equal(t, protocol.CodeInvalidRequest, p.s.Apply(ProducerResume(1, 0, 9)).Code, "the version is too low")
	for id := range protocol.ProducerID(11) {
		require.Zero(t, send(id+1, 0).Code)
	}
	require.Equal(t, outOfSequence(0), send(1, 9), "it may have overtaken another batch")
	require.Zero(t, p.s.Apply(ProducerResume(1, 0, 9)))
	require.Equal(t, Result{Code: protocol.CodeProducerUnknown}, send(1, 8))
	require.Zero(t, p.s.Apply(ProducerResume(1, 0, 20)), "it is known now")
	require.Equal(t, Result{A: 11}, send(1, 9))
	require.Equal(t, Result{A: 11, B: 1}, send(1, 9))
}

func TestKafkaBatchesInACompactedPartition(t *testing.T) {
	p := newCompacted(t, keyindex.Config{MaxKeys: 1})
	send := func(key string, id protocol.ProducerID, epoch protocol.ProducerEpoch, sequence protocol.Sequence) Result {
		k, err := batch.AppendKafka(nil, p.build(keyWrite{key: key, value: "v"}))
		require.NoError(t, err)
		b, err := batch.FromKafka(nil, k, batch.KafkaOptions{})
		require.NoError(t, err)
		batch.SetProducer(b, id, epoch, sequence)
		defer p.restart()
		r := p.send(b)
		if r.Code == protocol.CodeOutOfSequence {
			require.ErrorIs(t, r.Err(Append(b)), protocol.ErrOutOfSequence)
		}
		return r
	}
	require.Equal(t, outOfSequence(0), send("a", 2, 0, 1))
	require.Equal(t, Result{A: 0}, send("a", 2, 0, 0))
	require.Equal(t, Result{A: 1}, send("a", 2, 1, 0))
	for id := range protocol.ProducerID(10) {
		require.Zero(t, send("a", id+3, 0, 0).Code)
	}
	require.Equal(t, protocol.CodeLimitExceeded, send("b", 2, 1, 1).Code, "an evicted producer meets a full partition")
	require.Equal(t, Result{A: 12}, send("a", 2, 1, 1))
	require.EqualValues(t, 1, p.view().Keys)
}
