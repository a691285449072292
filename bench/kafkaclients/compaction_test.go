package kafkaclients

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/internal/xslices"
)

// TestCompaction has every library read a topic whose offsets have gaps.
func TestCompaction(t *testing.T) {
	t.Parallel()
	s := newSession(t)
	topic := s.createTopic("keys", 1, map[string]*string{
		"cleanup.policy": new("compact"), "min.compaction.lag.ms": new("1"), "segment.bytes": new("1048576"),
	})
	// Most records supersede each other. The gaps are at the start, between the other keys, and before the recent records.
	records := make([]*kgo.Record, 3000)
	var survivors []*kgo.Record
	for i := range records {
		records[i] = record(topic, 0, []byte("frequent"), []byte(strings.Repeat("x", 1000)))
		if i == 100 || i == 102 || i == 700 || i == len(records)-1 {
			records[i].Key = fmt.Appendf(nil, "rare-%d", i)
			survivors = append(survivors, records[i])
		}
	}
	s.produce(s.connect(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(64<<10)), records...)
	s.eventually(func(context.Context) error {
		if s.readAll(topic)[2].Offset != survivors[2].Offset {
			return errors.New("the topic is not compacted")
		}
		return nil
	})

	for _, library := range libraries {
		t.Run(library.name, func(t *testing.T) {
			t.Parallel()
			s := newSession(t)
			member := s.start("", library.program, "consume", target.bootstrap, topic, s.name)
			want := xslices.Map(survivors, printed)
			member.AwaitLines(want)
			require.NoError(t, member.Stop())
			require.Equal(t, want[:3], member.Lines()[:3])
			require.Equal(t, want, slices.DeleteFunc(member.Lines(), func(line string) bool { return strings.Contains(line, "frequent") }))
			require.Equal(t, s.ends(topic), s.committed(s.name))
		})
	}
}
