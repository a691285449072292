package kafkadiff

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/bench/differential"
)

func TestSequencesCanBeReplayed(t *testing.T) { suite.CheckSequences(t) }

func TestShrinkKeepsOnlyWhatTheFailureNeeds(t *testing.T) {
	culprits := differential.Sequence{{"produce", "at=b0", "records=a:1,null:2,b:3", "codec=lz4"}, {"fetch", "max=1", "from=77", "v=4"}}
	seq := slices.Concat(Generate(1), culprits[:1], Generate(2), culprits[1:])
	shrunk := differential.Shrink(seq, func(candidate differential.Sequence) int {
		cause := slices.IndexFunc(candidate, func(s Step) bool { return slices.Contains(s.List("records", ""), "null:2") })
		effect := slices.IndexFunc(candidate, func(s Step) bool { return s.Has("from=77") })
		if cause < 0 || effect < cause {
			return 0
		}
		return effect + 1
	})
	require.Equal(t, "produce records=null:2\nfetch from=77\n", shrunk.String())
}

func TestBatchHasTheRequestedSize(t *testing.T) {
	for _, size := range []string{"1999", "2000", "1048588"} {
		step := Step{"produce", "records=k:null,null:v@-2h", "headers=h:1", "size=" + size}
		require.Len(t, newBatch(step, day).encode(), int(step.Number("size", 0)))
	}
}

func TestReadingsAreCheckedAgainstKafkasGuarantees(t *testing.T) {
	const eager = "cleanup.policy=compact segment.ms=20"
	for _, c := range []struct {
		name, settings string
		read           []int64
		violations     []string
	}{
		{"everything", eager, []int64{0, 1, 2, 3}, nil},
		{"a superseded record is gone", eager, []int64{1, 2, 3}, nil},
		{"the active segment has superseded a record", eager, []int64{0, 1, 3}, []string{"Guarantee[2]"}},
		{"the latest value is gone", eager, []int64{2, 3}, []string{"Guarantee[1]"}},
		{"the lag was ignored", eager + " min.compaction.lag.ms=86400000", []int64{1, 2, 3}, []string{"Guarantee[0]"}},
		{"no segment was closed", "cleanup.policy=compact", []int64{1, 2, 3}, []string{"Guarantee[0]"}},
		{"the order is wrong", eager, []int64{2, 1, 3}, []string{"Guarantee[1]"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSession(t.Context(), "", "", 0)
			s.now, s.answer = day, answer{}
			s.topics["a"] = &topic{settings: settings{"min.compaction.lag.ms": "0"}, partitions: []*partition{newPartition()}}
			for name, value := range configsOf(Step(strings.Fields("create " + c.settings))) {
				s.topics["a"].settings[name] = value
			}
			var written []*kgo.Record
			for i, text := range []string{"a:1", "a:2", "b:3", "b:4"} {
				b := newBatch(Step{"produce", "records=" + text}, s.now)
				b.records[0].Offset, written = int64(i), append(written, &b.records[0])
				s.acknowledged(place{"a", 0}, nil, b, &kmsg.ProduceResponseTopicPartition{BaseOffset: int64(i), LogAppendTime: -1}, 0)
			}
			r := reading{position: 4}
			for _, offset := range c.read {
				r.records = append(r.records, written[offset])
			}
			s.checkReading(Step{"fetch"}, 0, &r)
			require.Len(t, s.answer, len(c.violations), s.answer)
			for _, field := range c.violations {
				require.Contains(t, s.answer, field)
			}
		})
	}
}
