package kafkagroup

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
)

const (
	empty      = grouprecord.Empty
	preparing  = grouprecord.PreparingRebalance
	completing = grouprecord.CompletingRebalance
	stable     = grouprecord.Stable
)

func TestMembersThatStartTogetherShareAGeneration(t *testing.T) {
	simulate(t, func(w *world) {
		a, b, c := w.client("", "range", "sticky"), w.client("", "own", "sticky", "range"), w.client("", "sticky", "range")
		a.RequireID = true
		a.join().fails(ErrMemberIDRequired)
		w.want(empty, 0, 0)
		ja := a.join()
		time.Sleep(w.cfg.InitialDelay - time.Millisecond)
		jb := b.join()
		w.client("", "own").join().fails(ErrInconsistentProtocol)
		time.Sleep(w.cfg.InitialDelay - time.Millisecond)
		require.Empty(w, c.join().ok().Members)
		require.Equal(w, "sticky", ja.ok().Protocol)
		require.Len(w, ja.result.Members, 3)
		require.Equal(w, a.Member.ID, jb.ok().Leader)
		w.want(completing, 1, 3)

		sb := b.sync(b)
		time.Sleep(testSession / 2)
		require.True(w, sb.waits(), "only the leader assigns")
		require.NoError(w, c.heartbeat())
		a.sync(a, b).ok()
		require.Equal(w, b.Member.ID, string(sb.ok().Assignment))
		require.Empty(w, c.sync().ok().Assignment)
		w.want(stable, 1, 3)
	})
}

func TestInvalidJoins(t *testing.T) {
	simulate(t, func(w *world) {
		w.settle(w.client(""))
		for want, change := range map[error]func(*client){
			ErrInvalidName:          func(c *client) { c.Group = "" },
			ErrSessionTimeout:       func(c *client) { c.Member.SessionMillis = 1999 },
			ErrInconsistentProtocol: func(c *client) { c.ProtocolType = "connect" },
			ErrUnknownMember:        func(c *client) { c.Member.ID = "invented" },
			ErrGroupFull:            func(c *client) { c.Member.Protocols[0].Metadata = make([]byte, maxMemberBytes) },
		} {
			c := w.client("")
			change(c)
			c.join().fails(want)
		}
		w.want(stable, 1, 1)
	})
}

func TestRejoining(t *testing.T) {
	simulate(t, func(w *world) {
		a, b := w.client(""), w.client("")
		w.settle(a, b)
		require.EqualValues(w, 1, b.join().ok().Generation, "a follower with the same metadata causes no rebalance")

		b.Member.Protocols = []grouprecord.Protocol{{Name: "range", Metadata: []byte("owns less")}} // as a cooperative member does
		abandoned := b.join()
		again := b.join()
		abandoned.fails(ErrRebalancing)
		require.ErrorIs(w, a.heartbeat(), ErrRebalancing)
		a.sync().fails(ErrRebalancing)
		require.Equal(w, "owns less", string(a.join().ok().Members[1].Metadata("range")))
		again.ok()

		waiting, joined := b.sync(), w.client("").join()
		waiting.fails(ErrRebalancing)
		stale := *a
		a.join()
		b.join().ok()
		joined.ok()
		require.ErrorIs(w, stale.heartbeat(), ErrIllegalGeneration)
		a.sync().ok()
		require.True(w, a.join().waits(), "the leader rejoins to assign again")
	})
}

func TestTimeouts(t *testing.T) {
	for title, test := range map[string]func(w *world, a, b *client){
		"session": func(w *world, a, _ *client) {
			a.beat(testSession - time.Second)
			w.want(stable, 1, 2)
			a.beat(time.Second)
			w.settle(a)
			w.want(stable, 2, 1)
		},
		"a member does not rejoin": func(w *world, a, b *client) {
			joined := b.joinChanged()
			a.beat(testRebalance - time.Second)
			require.True(w, joined.waits(), "its own session does not end while it waits")
			a.beat(time.Second)
			require.Equal(w, b.Member.ID, joined.ok().Leader)
			require.ErrorIs(w, a.heartbeat(), ErrUnknownMember)
		},
		"the leader does not assign": func(w *world, a, b *client) {
			a.join()
			b.join().ok()
			synced := b.sync()
			a.beat(testRebalance)
			synced.fails(ErrRebalancing)
			w.want(preparing, 2, 1)
		},
		"a member only fetches an ID": func(w *world, a, b *client) {
			c := w.client("")
			c.RequireID = true
			c.join().fails(ErrMemberIDRequired)
			begun := time.Now()
			w.settle(a, b)
			require.Equal(w, testSession, time.Since(begun))
			c.join().fails(ErrUnknownMember)
		},
		"all leave": func(w *world, a, b *client) {
			require.NoError(w, a.leave())
			require.ErrorIs(w, a.leave(), ErrUnknownMember)
			require.ErrorIs(w, b.heartbeat(), ErrRebalancing)
			require.NoError(w, b.leave())
			w.want(empty, 2, 0)
		},
	} {
		t.Run(title, func(t *testing.T) {
			simulate(t, func(w *world) {
				a, b := w.client(""), w.client("")
				w.settle(a, b)
				test(w, a, b)
			})
		})
	}
}

func (c *client) joinChanged() *call[JoinResult] {
	c.Member.Protocols = []grouprecord.Protocol{{Name: "range"}}
	return c.join()
}

func TestAStaticMemberReturnsWithoutARebalance(t *testing.T) {
	simulate(t, func(w *world) {
		a, b := w.client("a"), w.client("b")
		a.RequireID = true
		w.settle(a, b)
		assignment := a.Member.ID

		next := w.client("a")
		r := next.join().ok()
		require.Equal(w, JoinResult{MemberID: next.Member.ID, Generation: 1, ProtocolType: ConsumerProtocol, Protocol: "range", Leader: a.Member.ID}, r)
		w.failover()
		require.ErrorIs(w, a.heartbeat(), ErrFencedInstance)
		require.ErrorIs(w, a.commit(at(1, 1)), ErrFencedInstance)
		require.ErrorIs(w, a.leave(), ErrFencedInstance)
		a.join().fails(ErrFencedInstance)

		next = w.client("a")
		next.CanSkipAssignment = true
		r = next.join().ok()
		require.True(w, r.SkipAssignment && r.Leader == r.MemberID && len(r.Members) == 2)
		require.Equal(w, assignment, string(next.sync().ok().Assignment))
		w.want(stable, 1, 2)

		require.NoError(w, w.client("b").leave(), "an operator names only the instance")
		w.want(preparing, 1, 1)
	})
}

func TestStaticMembersDuringARebalance(t *testing.T) {
	simulate(t, func(w *world) {
		a, b := w.client("a"), w.client("b")
		w.settle(a, b)
		old := b.joinChanged()
		b = w.client("b")
		joined := b.join()
		old.fails(ErrFencedInstance)
		a.beat(testRebalance)
		require.Equal(w, b.Member.ID, joined.ok().Leader)
		require.Len(w, joined.result.Members, 2, "a static member outlasts the rebalance timeout")
		b.sync(a, b).ok()
		b.beat(testSession)
		w.want(preparing, 2, 1)
		w.settle(b)
		require.Equal(w, "other", w.client("b", "other").join().ok().Protocol)
	})
}

func TestASeriesOfRebalancesEndsWhenTheGroupStaysStable(t *testing.T) {
	simulate(t, func(w *world) {
		a := w.client("")
		w.settle(a)
		a.beat(settledAfter)
		require.Empty(w, w.Unsettled())
		for range 3 {
			w.settle(a)
			a.beat(settledAfter - time.Second)
		}
		require.Equal(w, []Unsettled{{name, 3 * (settledAfter - time.Second), 3, 1}}, w.Unsettled())
		a.beat(time.Second)
		require.Empty(w, w.Unsettled())

		w.settle(a)
		require.NoError(w, a.leave())
		require.Empty(w, w.Unsettled())
	})
}
