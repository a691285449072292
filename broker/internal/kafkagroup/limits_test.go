package kafkagroup

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func (w *world) currentStore() *store {
	s, err := w.stores.Get(w.Context(), grouprecord.PartitionOf(name))
	require.NoError(w, err)
	return s
}

// withMetadata returns offsets on the first partitions of topic 1.
func withMetadata(partitions, bytes int) (all []Offset) {
	for p := range protocol.Partition(partitions) {
		o := at(1, 1)
		o.Partition.Partition, o.Metadata = p, strings.Repeat("m", bytes)
		all = append(all, o)
	}
	return all
}

func TestOneAccountCannotFillAPartitionWithOffsets(t *testing.T) {
	simulate(t, func(w *world) {
		commit := func(account, group string, offsets []Offset) error {
			return w.Commit(w.Context(), Caller{Account: account}, CommitRequest{Group: group, Generation: -1, Offsets: offsets})
		}
		others := neighbours(2)
		require.NoError(w, commit("", name, withMetadata(4, 0)))
		require.NoError(w, commit("greedy", name, withMetadata(4, 2000)))
		before := w.currentStore().owners
		require.Greater(w, before["greedy"].stored, 8000)
		w.failover()
		s := w.currentStore()
		require.Equal(w, before, s.owners)

		s.charge("greedy", usage{stored: maxStoredBytes/2 - s.total.stored})
		require.ErrorIs(w, commit("greedy", name, withMetadata(5, 2000)), ErrTooManyGroups)
		require.ErrorIs(w, commit("greedy", name, withMetadata(4, 2001)), ErrTooManyGroups)
		require.ErrorIs(w, commit("greedy", others[0], withMetadata(1, 0)), ErrTooManyGroups)
		require.NoError(w, commit("greedy", name, withMetadata(4, 2000)), "its consumers go on")
		require.NoError(w, commit("modest", others[0], withMetadata(1, 0)))

		s.charge("second", usage{stored: maxStoredBytes / 2})
		require.ErrorIs(w, commit("modest", others[1], withMetadata(1, 0)), ErrTooManyGroups)
		require.NoError(w, w.Delete(w.Context(), Caller{}, name))
		require.Equal(w, usage{stored: maxStoredBytes/2 - before["greedy"].stored}, s.owners["greedy"])
		require.NoError(w, commit("modest", others[1], withMetadata(1, 0)))
	})
}

func TestLimitsOfOffsets(t *testing.T) {
	simulate(t, func(w *world) {
		c := w.outsider(name)
		require.ErrorIs(w, c.commit(withMetadata(1, MaxOffsetMetadata+1)...), ErrMetadataTooLarge)
		require.ErrorIs(w, c.commit(withMetadata(maxCommitBytes/MaxOffsetMetadata, MaxOffsetMetadata)...), ErrTooManyOffsets)
		require.ErrorIs(w, c.commit(make([]Offset, maxOffsets+1)...), ErrTooManyOffsets)
		require.NoError(w, c.commit(at(1, 1)))

		s := w.currentStore()
		s.eachGroup(func(g *group) {
			for p := range protocol.Partition(maxOffsets) {
				g.offsets[protocol.TopicPartition{Topic: 1, Partition: p}] = g.offsetBytes
			}
		})
		require.ErrorIs(w, c.commit(at(2, 1)), ErrTooManyOffsets)
		s.eachGroup(func(g *group) { g.offsetBytes = maxOffsetBytes })
		require.ErrorIs(w, c.commit(withMetadata(1, 1)...), ErrTooManyOffsets)
		require.NoError(w, c.commit(at(1, 2)))
	})
}

func TestLimitsOfMembers(t *testing.T) {
	simulate(t, func(w *world) {
		long := strings.Repeat("x", maxTextBytes+1)
		w.client(long).join().fails(protocol.ErrInvalidRequest)
		w.client("", long).join().fails(ErrInconsistentProtocol)
		w.client("", make([]string, maxProtocols+1)...).join().fails(ErrInconsistentProtocol)
		a, b := w.client(""), w.client("")
		a.Member.Protocols[0].Metadata = make([]byte, maxMemberBytes)
		a.join().fails(ErrGroupFull)

		b.join().ok()
		huge := SyncRequest{Group: name, Identity: b.id(), Generation: 1, Assignments: map[string][]byte{b.Member.ID: make([]byte, maxAssignmentBytes+1)}}
		_, err := w.Sync(w.Context(), Caller{}, huge)
		require.ErrorIs(w, err, ErrGroupFull)

		w.currentStore().eachGroup(func(g *group) {
			for i := range maxMembers - 1 {
				g.pending = append(g.pending, &member{Member: grouprecord.Member{ID: fmt.Sprint(i)}})
			}
		})
		w.client("").join().fails(ErrGroupFull)
		b.join().ok()
	})
}

func TestLimitsOfAPartition(t *testing.T) {
	simulate(t, func(w *world) {
		require.ErrorIs(w, w.outsider(strings.Repeat("x", grouprecord.MaxNameBytes+1)).commit(at(1, 1)), ErrInvalidName)
		s, groups := w.currentStore(), neighbours(3)
		join := func(account, group string) error {
			r := w.client("").JoinRequest
			r.Group = group
			_, err := w.Join(w.Context(), Caller{Account: account}, r)
			return err
		}
		s.charge("many", usage{groups: maxGroups / 2})
		s.charge("large", usage{memory: poolBytes * 2 / 3})
		defer s.charge("large", usage{memory: -poolBytes * 2 / 3})
		require.ErrorIs(w, join("many", groups[0]), ErrTooManyGroups)
		require.ErrorIs(w, join("large", groups[0]), ErrTooManyGroups)
		require.NoError(w, join("modest", groups[0]))
		s.charge("", usage{groups: maxGroups / 2})
		require.ErrorIs(w, join("modest", groups[1]), ErrTooManyGroups)

		w.part.Delay(func() time.Duration { return time.Minute })
		s.Writer.Enqueue(batch.Record{Key: []byte("in flight")})
		synctest.Wait()
		s.Writer.EnqueueFor("modest", batch.Record{Key: []byte("queued"), Value: make([]byte, poolBytes/2)})
		require.NoError(w, s.Writer.CheckRoom("another"))
		require.ErrorIs(w, join("modest", groups[0]), protocol.ErrOverloaded)
	})
}
