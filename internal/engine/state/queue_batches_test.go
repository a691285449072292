package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

func TestSeveralBatchesInFlightSurviveACheckpoint(t *testing.T) {
	q, step := newQueue(0), Step{Number: 1, Changes: []Change{{Kind: End, Count: 3, Outcome: Expired, Outputs: Receipt}}}
	var all []OutboxBatch
	for o := range protocol.Offset(3) {
		f := OutboxBatch{Receipt, protocol.TopicPartition{Topic: protocol.TopicID(o + 1)}, 7, []protocol.Offset{o}}
		all = append(all, f)
		step.Changes = append(step.Changes, Change{Kind: SelectBatch, Batch: f}, Change{Kind: BeginPublish, Batch: f})
	}
	step, ok := parseStep(appendStep(nil, &step))
	require.True(t, ok)
	require.Zero(t, q.ApplyStep(&step))

	d := decoder{b: appendQueue(nil, q)}
	restored := d.queue(d.u8(), 0)
	q = restored.Clone()
	q.ApplyStep(&Step{Number: 2, Previous: 1, Changes: []Change{{Kind: SelectBatch, Batch: all[1]}, {Kind: EndPublish}}})
	require.Equal(t, []OutboxBatch{all[0], all[2]}, q.Batches())
	require.Equal(t, []bool{false, true, false}, []bool{q.Final(0), q.Final(1), q.Final(2)})
	require.Equal(t, all, restored.Batches())
}
