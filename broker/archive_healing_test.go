package broker

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// loseBrokerOf stops the broker of a topic's only replica.
func (r *archiverRig) loseBrokerOf(name string) protocol.BrokerID {
	topic, _ := r.any().meta.Image().TopicNamed(name)
	id := topic.Partitions[0].Replicas[0].Broker
	r.close(id)
	return id
}

func (r *archiverRig) excludes(topics ...string) func() bool {
	return func() bool { return slices.Equal(r.any().status().Archive.Excluded, topics) }
}

func (r *archiverRig) transact(topics ...string) {
	c := r.sdk(r.t.Context())
	require.NoError(r.t, c.Transact(r.t.Context(), func(tx *client.Transaction) error {
		for _, name := range topics {
			if err := tx.Publish(name, client.Record{Value: []byte("part")}); err != nil {
				return err
			}
		}
		return nil
	}))
	require.NoError(r.t, c.Close(r.t.Context()))
}

func TestCutsContinueWithoutAnOfflinePartition(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 3, nil)
		r.topic("t", 1, 3)
		r.topic("u", 1, 3)
		r.topic("scratch", 1, 1)
		r.publish(1)
		r.transact("t", "u")
		r.flush()
		lost := r.loseBrokerOf("scratch")
		r.transact("t", "u")
		require.Equal(t, []int{3}, r.restored(r.flush().Cut.Seq, "t"))
		r.await("excluded", r.excludes("scratch"))
		_, err := r.any().meta.DeleteTopic(t.Context(), wire.DeleteTopic{Name: "scratch"})
		require.ErrorIs(t, err, client.ErrInUse)
		r.restart(lost)
		r.await("included", r.excludes())
	})
}

func TestCutsWaitForAnOfflinePartOfATransactionUnlessExcluded(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 3, func(c *Config) { c.Archive.Lease = 20 * time.Second })
		r.topic("t", 1, 3)
		r.topic("fragile", 1, 1)
		r.publish(1)
		r.flush()
		r.hangs.Store("commands/")
		r.transact("t", "fragile")
		lost := r.loseBrokerOf("fragile")
		r.hangs.Store("")
		blocked := r.awaitError("fragile/0 is unavailable, and a cut without it could tear").Cut
		r.await("the lease is still renewed", func() bool { return r.any().status().Archive.Cut > blocked+1 })
		require.Equal(t, []int{1}, r.restored(blocked+2, "t"))

		r.change = func(c *Config) { c.Archive.Exclude = "other, fragile" }
		r.restart(lost%3 + 1)
		require.Equal(t, []int{2}, r.restored(r.flush().Cut.Seq, "t"))
		r.await("excluded", r.excludes("fragile"))
	})
}

func TestAFirstCutDoesNotHaveAnOfflinePartitionAsEmpty(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 3, func(c *Config) { c.Archive.URL = "" })
		r.topic("scratch", 1, 1)
		r.publish(1)
		lost := r.loseBrokerOf("scratch")
		r.closeAll()
		r.change = nil
		r.start(r.configure(r.founder(lost%3+1)), r.configure(r.founder((lost+1)%3+1)))()
		r.awaitError("no majority of the replicas of scratch/0")
		require.Empty(t, r.store.Names("cuts/"))
	})
}

func TestTheArchiveContinuesWithoutAnyOneOfItsObjects(t *testing.T) {
	for name, spoil := range map[string]func(*archiverRig, *archive.State){
		"first cut": func(r *archiverRig, _ *archive.State) {
			require.NoError(r.t, r.store.Delete(r.t.Context(), archive.CutName(1)))
		},
		"recent cut, and a restart": func(r *archiverRig, s *archive.State) {
			r.closeAll()
			require.NoError(r.t, r.store.Delete(r.t.Context(), archive.CutName(s.Cut.Seq-1)))
			r.restart(1)
		},
		"changed contents": func(r *archiverRig, _ *archive.State) {
			for _, name := range r.store.Names("bases/") {
				data, err := r.store.Get(r.t.Context(), name, 0, 0)
				require.NoError(r.t, err)
				if len(data) > 1<<20 { // Its manifest, which is at the end, stays readable.
					data = bytes.Clone(data)
					data[len(data)/2] ^= 1
					require.NoError(r.t, r.store.Put(r.t.Context(), name, data))
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newArchiverRig(t, 1, func(c *Config) { c.Archive.Retention = 8 * time.Second })
				r.topic("t", 1, 1)
				r.await("the level", func() bool { return r.any().meta.Image().Level >= meta.LevelRelease05 })
				r.fill()
				time.Sleep(30 * time.Second)
				for range 3 {
					r.publish(1)
					r.flush()
				}
				spoil(r, r.flush())
				time.Sleep(time.Minute)
				require.Equal(t, []int{19}, r.restored(r.flush().Cut.Seq, "t"))
				require.Empty(t, r.any().status().Archive.Error)
			})
		})
	}
}
