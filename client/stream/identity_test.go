package stream_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/client/stream"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// unname makes the state topic what release 0.4 has written.
func (r *rig) unname() {
	_, err := r.c.Publish(r.Context(), r.cfg.StateTopic(), client.Record{Key: []byte("processor")})
	require.NoError(r, err)
}

func TestStateTopicServesOneProcessor(t *testing.T) {
	for name, prepare := range map[string]func(*rig){
		"named":                       func(*rig) {},
		"unnamed":                     (*rig).unname,
		"unnamed with restored input": func(r *rig) { r.unname(); r.export("in")() },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(r *rig) {
				r.fc.CreateTopic("in.eu", 2)
				r.cfg.Name = "eu.p"
				owner := r.cfg
				r.send(event("a", 0, "1"))
				require.NoError(r, r.runFor(totals))
				prepare(r)

				before := r.fc.Log(owner.StateTopic(), 0)
				r.cfg = stream.Config{Input: "in.eu", Name: "p", IgnoreMismatch: true}
				err := r.runFor(totals)
				require.ErrorIs(r, err, stream.ErrForeignState)
				require.ErrorContains(r, err, `processor "eu.p" of topic "in"`)
				require.Equal(r, before, r.fc.Log(owner.StateTopic(), 0))

				r.cfg = owner
				r.start(totals)
				r.send(event("a", 0, "2"))
				r.expect("a=1", "a=3")
			})
		})
	}
}

func TestCopiedStateIsRefusedUntilItsNameIsRemoved(t *testing.T) {
	simulate(t, func(r *rig) {
		r.send(event("a", 0, "1"))
		require.NoError(r, r.runFor(totals))
		dir := r.TempDir()
		_, err := archive.Export(r.Context(), r.c, r.cfg.StateTopic(), dir, archive.ExportOptions{})
		require.NoError(r, err)
		r.cfg.Name = "renamed"
		_, err = archive.Import(r.Context(), r.c, dir, archive.ImportOptions{Topic: r.cfg.StateTopic(), Hold: new(false)})
		require.NoError(r, err)
		require.ErrorIs(r, r.runFor(totals), stream.ErrForeignState)
		r.unname()
		r.start(totals)
		r.send(event("a", 0, "2"))
		r.expect("a=1", "a=3")
	})
}

func TestNewStateTopicDoesNotFollowTheDefaultsOfBuckets(t *testing.T) {
	simulate(t, func(r *rig) {
		r.fc.AddPartitions("in", 3)
		require.NoError(r, r.runFor(totals))
		d, err := r.c.Admin().DescribeTopic(r.Context(), r.cfg.StateTopic())
		require.NoError(r, err)
		require.Len(r, d.Partitions, 3)
		require.Equal(r, protocol.PartitionerFNV1a, d.Config.Partitioner)
		require.False(r, d.Config.StrictPartitioning)
	})
}

func TestStateTopicMayHaveEitherPartitioner(t *testing.T) {
	for _, partitioner := range []protocol.Partitioner{protocol.PartitionerFNV1a, protocol.PartitionerMurmur2} {
		simulate(t, func(r *rig) {
			r.fc.AddPartitions("in", 5)
			r.fc.CreateCompactedTopic(r.cfg.StateTopic(), 5, wire.TopicConfig{Partitioner: partitioner})
			for range 2 {
				r.send(on(0, "a"), on(1, "b"), on(2, "c"), on(3, "d"), on(4, "e"))
				r.cfg.IgnoreMismatch = true // the producer chooses the partitions
				require.NoError(r, r.runFor(totals))
			}
			require.ElementsMatch(r, []string{"a=2", "b=2", "c=2", "d=2", "e=2"}, r.values("out")[5:])
		})
	}
}
