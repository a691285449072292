package archive

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func span(from, to protocol.Offset) (all []protocol.Offset) {
	for o := from; o < to; o++ {
		all = append(all, o)
	}
	return all
}

func offsetsOf(t *testing.T, c *client.Client, topic string) (all []protocol.Offset) {
	r := must(c.Reader(within(t), topic, client.StartAt(client.Earliest()), client.StopAtEnd()))
	for m, err := range r.Messages(within(t)) {
		require.NoError(t, err)
		all = append(all, m.Offset)
	}
	require.NoError(t, r.Close(within(t)))
	return all
}

// exportOfOffsets returns an export of "t" with five records from each of the offsets on.
func exportOfOffsets(t *testing.T, e Extent, firsts ...protocol.Offset) string {
	dir := t.TempDir()
	b := must(NewBuilder(dir, "c", Shape{Name: "t", ID: 99, Partitions: 1, Replicas: 1}))
	must(b.Add(0, func(add func(*batch.Header, []byte) error) (Extent, error) {
		for _, first := range firsts {
			h, raw := sealedBatch(t, first, 5, 1)
			require.NoError(t, add(&h, raw))
		}
		return e, nil
	}))
	return dir
}

func TestRecordsKeepTheirOffsetsAndNoneIsIssuedTwice(t *testing.T) {
	dir := exportOfOffsets(t, Extent{Start: 1000, Cursors: map[string]protocol.Offset{"s": 1003}}, 1000)
	for name, tc := range map[string]struct {
		o    ImportOptions
		next protocol.Offset
	}{
		"beside the original":       {ImportOptions{Topic: "copy"}, 1005},
		"with its final end":        {ImportOptions{Topic: "t", Issued: map[protocol.Partition]protocol.Offset{0: 7000}}, 7000},
		"without its final end":     {ImportOptions{Topic: "t"}, 75_000_000_000},
		"after it has been stopped": {ImportOptions{Topic: "t", NoGap: true}, 1005},
	} {
		t.Run(name, func(t *testing.T) {
			c := connect(t, cluster(t))
			tc.o.Subscriptions, tc.o.Hold = true, new(false)
			for range 2 {
				must(Import(within(t), c, dir, tc.o))
			}
			fill(t, c, tc.o.Topic, 1, 1)
			require.Equal(t, append(span(1000, 1005), tc.next), offsetsOf(t, c, tc.o.Topic))
			lag := must(c.Admin().Lag(within(t), tc.o.Topic))[0]
			require.EqualValues(t, 1003, must(c.Admin().Subscriptions(within(t), tc.o.Topic))[0].Cursor)
			require.EqualValues(t, 3, lag.Records, "a gap is no lag")
		})
	}
}

func TestTheGapsOfTheOriginalStayGaps(t *testing.T) {
	for name, tc := range map[string]struct {
		continues protocol.Offset
		listed    protocol.Gaps
	}{
		"listed":                {9000, protocol.Gaps{{From: 5, To: 9000}}},
		"of an earlier release": {75_000_000_000, nil},
	} {
		t.Run(name, func(t *testing.T) {
			c, dir := connect(t, cluster(t)), exportOfOffsets(t, Extent{Skipped: tc.listed}, 0, tc.continues)
			must(Import(within(t), c, dir, ImportOptions{Topic: "copy"}))
			require.Equal(t, slices.Concat(span(0, 5), span(tc.continues, tc.continues+5)), offsetsOf(t, c, "copy"))
			p := must(c.Admin().DescribeTopic(within(t), "copy")).Partitions[0]
			require.EqualValues(t, 10, p.Gaps.Count(p.Start, p.Next))
		})
	}
}

func TestAnImportRefusesATopicInUseAndChangesNothing(t *testing.T) {
	fc, dir := cluster(t), exportOfOffsets(t, Extent{Cursors: map[string]protocol.Offset{"s": 3}}, 0)
	c, ctx := connect(t, fc), within(t)
	for refusal, use := range map[string]func(){
		"has been written to": func() { fill(t, c, "used", 1, 1) },
		"has consumers": func() {
			s := must(c.Subscribe(ctx, "used", "s", client.StartAt(client.Latest())))
			t.Cleanup(func() { _ = s.Close(ctx) })
			require.Eventually(t, func() bool { return len(must(c.Admin().Subscriptions(ctx, "used"))[0].Consumers) > 0 }, planLimit, retryAfter/10)
		},
		"is shared": func() {
			require.NoError(t, must(c.Worker(ctx, "used", "s", client.StartAt(client.Latest()))).Close(ctx))
		},
	} {
		must(c.Admin().CreateTopic(ctx, "used", client.TopicSpec{}))
		use()
		before := must(c.Admin().DescribeTopic(ctx, "used")).Partitions[0]
		_, err := Import(ctx, c, dir, ImportOptions{Topic: "used", Subscriptions: true})
		require.ErrorContains(t, err, "nothing was written")
		require.ErrorContains(t, err, refusal)
		require.Equal(t, before, must(c.Admin().DescribeTopic(ctx, "used")).Partitions[0])
		require.NoError(t, c.Admin().DeleteTopic(ctx, "used"))
	}
}
