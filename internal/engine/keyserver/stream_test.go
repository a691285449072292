package keyserver

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestGet(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.SetTime(1000)
		w.put("a", "old", attr.KeyOptions{})
		w.put("a", "new", attr.KeyOptions{TTLMillis: 50})
		w.put("empty", "", attr.KeyOptions{})
		w.write(batch.Record{Key: []byte("deleted")})
		c := w.open(Client{})

		require.Equal(t, wire.KeyResponse{ID: 7, Revision: 4, Entries: []wire.KeyEntry{
			{Key: []byte("a"), Value: []byte("new"), Revision: 2, AppendTime: 1000, ExpiresAt: 1050},
		}}, c.call(wire.KeyRequest{ID: 7, Op: wire.KeyGet, Key: []byte("a")}))
		require.Len(t, c.call(getOf("empty")).Entries, 1)
		for _, key := range []string{"deleted", "missing"} {
			r := c.call(getOf(key))
			require.Zero(t, r.Code)
			require.Empty(t, r.Entries, key)
		}
	})
}

// TestRequestsShareARound also checks that no request uses a round that began before it arrived.
func TestRequestsShareARound(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, b, gate := w.open(Client{}), w.open(Client{}), w.gateReadIndex()
		a.send(getOf("k"))
		require.Empty(t, a.received())
		for range 500 {
			a.send(getOf("k"))
			b.send(getOf("k"))
		}
		gate <- nil
		require.Len(t, a.received(), 1)
		require.Empty(t, b.received())

		w.put("k", "v", attr.KeyOptions{}) // the replica applies this during the round
		w.views.Store(0)
		gate <- nil
		for _, c := range []*client{a, b} {
			all := c.received()
			require.Len(t, all, 500)
			require.Len(t, all[0].Entries, 1)
		}
		require.EqualValues(t, 2, w.rounds.Load())
		require.EqualValues(t, 2, w.views.Load(), "one view for each stream")
	})
}

// TestADeposedLeaderAnswersNothing covers a leader that still believes that it leads.
func TestADeposedLeaderAnswersNothing(t *testing.T) {
	for name, r := range map[string]wire.KeyRequest{
		"get": getOf("k"), "list": {Op: wire.KeyList}, "renewal": renewalOf(1),
		"renewal of its successor's lease": renewalOf(2), "revocation of its successor's lease": revocationOf(2),
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				w.put("k", "stale", attr.KeyOptions{})
				c := w.open(Client{})
				require.Zero(t, c.call(grantOf(1, time.Minute)).Code)
				gate := w.gateReadIndex()
				c.send(r)
				time.Sleep(time.Second)
				require.Empty(t, c.received())
				gate <- errNoMajority
				require.Empty(t, c.received())
				require.ErrorIs(t, c.endedWith(), protocol.ErrNotLeader)
			})
		})
	}
}

func TestAStreamEndsWithItsLeadership(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		idle, busy := w.open(Client{}), w.open(Client{})
		require.Zero(t, busy.call(grantOf(1, time.Minute)).Code)
		gate := w.gateReadIndex()
		busy.send(renewalOf(1))
		synctest.Wait()
		w.Lose()
		_, _, err := w.m.Open(t.Context(), w, &wire.KeyOpen{}, Client{})
		require.ErrorIs(t, err, protocol.ErrNotLeader)

		w.Lead()
		gate <- nil // confirms the next leadership, which has other timers
		require.Empty(t, busy.received())
		require.ErrorIs(t, busy.endedWith(), protocol.ErrNotLeader)
		require.ErrorIs(t, idle.endedWith(), protocol.ErrNotLeader)

		next := w.open(Client{})
		w.m.Close()
		require.ErrorIs(t, next.endedWith(), protocol.ErrShuttingDown)
	})
}

func TestLeaveAnswersWhatWasSent(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c, gate := w.open(Client{}), w.gateReadIndex()
		c.send(getOf("k"))
		c.Leave()
		require.NoError(t, c.endedWith())
		gate <- nil
		require.Len(t, c.received(), 1)
		require.ErrorIs(t, c.endedWith(), io.EOF)
	})
}

func TestInvalidRequestsFailAlone(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.open(Client{})
		require.Equal(t, protocol.CodeUnsupported, c.call(wire.KeyRequest{Op: 200}).Code)
		for _, r := range []wire.KeyRequest{
			getOf(strings.Repeat("k", protocol.MaxKeyBytes+1)), grantOf(0, time.Second), grantOf(1, time.Second-1), grantOf(1, 2*time.Hour),
		} {
			require.Equal(t, protocol.CodeInvalidRequest, c.call(r).Code)
		}
		require.Zero(t, c.call(getOf(strings.Repeat("k", protocol.MaxKeyBytes))).Code)
		require.Zero(t, w.proposals.Load())
	})
}

// listAll returns the keys with a prefix, and the number of entries on each page.
func (c *client) listAll(prefix string, limit uint32) (keys []string, pages []int) {
	for r := (wire.KeyResponse{More: true}); r.More; {
		r = c.call(wire.KeyRequest{Op: wire.KeyList, Key: []byte(prefix), From: r.Resume, Limit: limit})
		require.Zero(c.t, r.Code, r.Message)
		for _, e := range r.Entries {
			require.Nil(c.t, e.Value)
			keys = append(keys, string(e.Key))
		}
		pages = append(pages, len(r.Entries))
	}
	return keys, pages
}

func TestListsAreBounded(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		fill := func(format string, n int, value []byte) (keys []string) {
			var records []batch.Record
			for i := range n {
				keys = append(keys, fmt.Sprintf(format, i))
				records = append(records, batch.Record{Key: []byte(keys[i]), Value: value})
			}
			w.write(records...)
			return keys
		}
		small := fill("a/%04d", maxListEntries+1, []byte("v"))
		long := fill("b/%08000d", 40, []byte("v"))
		fill("c/%05d", maxListRows+1, nil)
		w.put("c/z", "v", attr.KeyOptions{})
		c := w.open(Client{})
		for _, want := range []struct {
			prefix string
			limit  uint32
			keys   []string
			pages  []int
		}{
			{"a/", 0, small, []int{1000, 1}},
			{"a/", 1 << 31, small, []int{1000, 1}},
			{"a/000", 5, small[:10], []int{5, 5}},
			{"b/", 0, long, []int{32, 8}},
			{"c/", 0, []string{"c/z"}, []int{0, 1}},
			{"d/", 0, nil, []int{0}},
		} {
			keys, pages := c.listAll(want.prefix, want.limit)
			require.Equal(t, want.keys, keys, want.prefix)
			require.Equal(t, want.pages, pages, want.prefix)
		}
	})
}

func TestAnyReplica(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.put("k", "1", attr.KeyOptions{})
		w.Starting(protocol.ErrUnavailable)
		_, _, err := w.m.Open(t.Context(), w, &wire.KeyOpen{AnyReplica: true}, Client{})
		require.ErrorIs(t, err, protocol.ErrUnavailable)
		w.Starting(nil)
		c := w.openStalled(wire.KeyOpen{AnyReplica: true}, Client{}).serve()
		require.Equal(t, protocol.CodeInvalidRequest, c.call(grantOf(1, time.Second)).Code)

		c.send(wire.KeyRequest{ID: 2, Op: wire.KeyGet, Key: []byte("k"), MinRevision: 2})
		c.send(wire.KeyRequest{ID: 3, Op: wire.KeyGet, Key: []byte("k"), MinRevision: 3})
		r := c.call(wire.KeyRequest{ID: 1, Op: wire.KeyGet, Key: []byte("k"), MinRevision: 1})
		require.Equal(t, "1", string(r.Entries[0].Value), "reads that wait do not hold up others")

		time.Sleep(maxRevisionWait / 2)
		w.put("k", "2", attr.KeyOptions{})
		all := c.received()
		require.Len(t, all, 1)
		require.Equal(t, "2", string(all[0].Entries[0].Value))

		time.Sleep(maxRevisionWait / 2)
		all = c.received()
		require.Len(t, all, 1)
		require.EqualValues(t, 3, all[0].ID)
		require.True(t, all[0].Code.Retryable())
		require.Empty(t, all[0].Entries)

		w.Lose()
		require.Len(t, c.call(getOf("k")).Entries, 1)
		require.Zero(t, w.rounds.Load())
		w.Close()
		c.send(getOf("k"))
		require.ErrorIs(t, c.endedWith(), protocol.ErrUnavailable)
	})
}

func TestASlowClientIsBoundedAndDelaysNobody(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.put("large", strings.Repeat("v", 50<<10), attr.KeyOptions{})
		slow := w.openStalled(wire.KeyOpen{}, Client{})
		for range maxReads + maxOthers {
			slow.send(getOf("large"))
		}
		admitted := make(chan struct{})
		go func() {
			defer close(admitted)
			slow.send(getOf("large"))
		}()
		require.Len(t, w.open(Client{}).call(getOf("large")).Entries, 1)
		select {
		case <-admitted:
			t.Fatal("a request was admitted beyond the bounds")
		default:
		}

		require.NoError(t, slow.Fill(slow))
		codes := map[protocol.Code]int{}
		for _, r := range slow.received() {
			codes[r.Code]++
		}
		require.Equal(t, map[protocol.Code]int{0: 3, protocol.CodeOverloaded: maxOthers}, codes, "one chunk has three values")
		<-admitted
	})
}

func TestStreamsShareABudget(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		shared := Client{Budget: &Budget{}}
		slow, other := w.openStalled(wire.KeyOpen{}, shared), w.open(shared)
		for range maxBudgetBytes / protocol.MaxKeyBytes {
			slow.send(getOf(strings.Repeat("k", protocol.MaxKeyBytes)))
		}
		require.Equal(t, protocol.CodeOverloaded, other.call(getOf("k")).Code)
		require.Zero(t, other.call(grantOf(1, time.Second)).Code)
		slow.Close()
		require.Zero(t, other.call(getOf("k")).Code)
		require.Zero(t, shared.Budget.bytes.Load())
	})
}

func TestAQuotaDelaysReadsButNotRenewals(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.open(Client{Charge: func(bytes int) time.Duration { return time.Duration(min(bytes, 1)) * time.Second }})
		require.Zero(t, c.call(grantOf(1, time.Minute)).Code)
		c.call(getOf("k"))
		c.send(getOf("k"))
		require.Zero(t, c.call(renewalOf(1)).Code)
		time.Sleep(time.Second - 1)
		require.Empty(t, c.received())
		time.Sleep(time.Nanosecond)
		require.Len(t, c.received(), 1)
	})
}

// TestAReadIsAuthorisedWhenItIsAnswered keeps a client from parking reads until after it has lost the right.
func TestAReadIsAuthorisedWhenItIsAnswered(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		var refusal error
		c := w.openStalled(wire.KeyOpen{}, Client{Authorize: func(*wire.KeyRequest) (*keyscope.Scope, error) { return nil, refusal }})
		c.send(getOf("k"))
		refusal = protocol.ErrForbidden
		w.put("k", "secret", attr.KeyOptions{})
		r := c.serve().received()[0]
		require.Equal(t, protocol.CodeForbidden, r.Code)
		require.Empty(t, r.Entries)
		require.Equal(t, protocol.CodeForbidden, c.call(grantOf(1, time.Second)).Code)
		require.Zero(t, w.proposals.Load())
	})
}

func TestHeldRecordsDelayReadsButNotRenewals(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.openStalled(wire.KeyOpen{}, Client{})
		c.HoldRecords(true)
		c.serve().send(getOf("k"))
		require.Zero(t, c.call(grantOf(1, time.Minute)).Code)
		require.Zero(t, c.call(renewalOf(1)).Code)
		require.Empty(t, c.received())
	})
}
