package session_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/mqtt/session"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/broker/internal/peer/leaderclient"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// workStream is a relayed work stream to broker 1.
type workStream struct {
	*backend.Worker
	n      network
	ctx    context.Context
	unread bytes.Buffer
	err    error
}

func (n network) Work(ctx context.Context, o *wire.WorkOpen) (leaderclient.WorkStream, error) {
	if n.cut() {
		return nil, protocol.ErrUnavailable
	}
	grant, err := n.w.leader.Work(*o)
	if err != nil {
		return nil, err
	}
	defer grant.Close(nil)
	worker, err := grant.Open(ctx)
	return &workStream{Worker: worker, n: n, ctx: ctx}, err
}

func (s *workStream) Read(b []byte) (int, error) {
	for s.unread.Len() == 0 && s.err == nil {
		var sink framesink.Sink
		if s.err = s.Wait(s.ctx); s.err == nil {
			s.err = s.Fill(&sink)
		}
		s.unread.Write(sink.Frames)
	}
	if s.n.cut() || s.n.w.lossy.Load() && rand.N(20) == 0 {
		return 0, protocol.ErrUnavailable
	} else if s.unread.Len() == 0 {
		return 0, s.err
	}
	return s.unread.Read(b)
}

func (s *workStream) Settle(m *wire.Settle) error {
	if s.n.cut() || s.n.w.lossy.Load() && rand.N(20) == 0 {
		return protocol.ErrUnavailable
	}
	return s.Worker.Settle(s.ctx, m)
}

func (s *workStream) Leave() {
	if !s.n.cut() {
		s.Worker.Leave()
	}
}

// simulateGroups is simulate with known leaders, and with a client that publishes.
func simulateGroups(t *testing.T, test func(t *testing.T, w *world, publisher *conn)) {
	simulate(t, func(t *testing.T, w *world) {
		for p := range protocol.Partition(3) {
			w.Leaders.Observe(wire.Leader{Topic: topicID, Partition: p, Leader: 1, Epoch: 1})
		}
		test(t, w, w.start().connect(backend.SessionOptions{ID: "publisher"}))
	})
}

func (w *world) reelect(topic protocol.TopicID, n int) {
	p := w.partition(topic, n)
	p.Lose()
	p.Lead()
	w.Leaders.Observe(wire.Leader{Topic: topic, Partition: protocol.Partition(n), Leader: 1, Epoch: p.Epoch()})
}

func (w *world) queues() (names []string) {
	all := map[string]bool{}
	for n := range 3 {
		for name := range w.partition(topicID, n).Cursors() {
			all[name] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// requireDone checks that the only queue has finished all records.
func (w *world) requireDone() {
	time.Sleep(2 * time.Second)
	require.Len(w.t, w.queues(), 1)
	for n := range 3 {
		cursor, _ := w.partition(topicID, n).Cursor(w.queues()[0])
		_, end := w.partition(topicID, n).Bounds()
		require.Equal(w.t, end, cursor.Offset)
	}
}

func shared(group, pattern string, qos uint8) backend.Subscription {
	s := subscription(pattern, qos)
	s.Name, s.Group = "$share/"+group+"/"+pattern, group
	return s
}

func (e *edge) member(id string, expirySeconds uint32) *conn {
	c := e.connect(backend.SessionOptions{ID: id, ExpirySeconds: expirySeconds})
	c.subscribe(shared("g", "jobs/+", 1))
	return c
}

func (c *conn) try(wanted backend.Subscription) (result backend.Subscribed) {
	require.NoError(c.t, c.Subscribe(c.t.Context(), []backend.Subscription{wanted}, func(r []backend.Subscribed) { result = r[0] }))
	return result
}

func (c *conn) leave() {
	existed, err := c.Unsubscribe(c.t.Context(), []string{shared("g", "jobs/+", 1).Name})
	require.NoError(c.t, err)
	require.Equal(c.t, []bool{true}, existed)
}

func (c *conn) publishJobs(from, to int) (values []string) {
	for i := from; i < to; i++ {
		values = append(values, strconv.Itoa(i))
		c.publish(record(fmt.Sprint("jobs/", i), strconv.Itoa(i)), 0)
	}
	return values
}

func TestGroupSharesMessagesEvenly(t *testing.T) {
	simulateGroups(t, func(t *testing.T, w *world, publisher *conn) {
		publisher.publish(record("jobs/old", "retained", retained), 0)
		crowded := w.start()
		members := []*conn{crowded.member("a", 0), crowded.member("b", 0), w.start().member("c", 0)}
		other := crowded.connect(backend.SessionOptions{ID: "other"})
		other.subscribe(shared("h", "jobs/+", 0))
		time.Sleep(time.Millisecond)
		publisher.publish(record("else", "unselected"), 0)
		var want, got []string
		for i := range 18 { // one at a time, because a member's turn may take several jobs that are ready together
			want = append(want, publisher.publishJobs(i, i+1)...)
			time.Sleep(time.Millisecond)
		}
		for _, c := range members {
			own := c.receive()
			require.Len(t, own, 6)
			got = append(got, own...)
		}
		require.ElementsMatch(t, want, got)
		require.ElementsMatch(t, want, other.receive())
		require.Len(t, w.queues(), 2)
		require.Regexp(t, `^g-mqtt-`, w.queues()[0])
		require.True(t, protocol.IsGroupQueue(w.queues()[0]))
	})
}

func TestSharedDeliveryFollowsTheSubscription(t *testing.T) {
	simulateGroups(t, func(t *testing.T, w *world, publisher *conn) {
		c, wanted := w.start().connect(backend.SessionOptions{ID: "a"}), shared("g", "jobs/+", 2)
		wanted.Identifier = 7
		require.Equal(t, backend.Subscribed{QoS: 1}, c.try(wanted))
		expires := batch.HeaderField{Key: attr.ExpiresAt, Value: fmt.Append(nil, time.Now().UnixMilli()+100)}
		publisher.publish(record("jobs/1", "expires", expires), 0)
		publisher.publish(record("jobs/1", "lasts"), 0)
		time.Sleep(200 * time.Millisecond)
		var id uint16
		require.Equal(t, []string{"lasts"}, c.take(func(d backend.Delivery) {
			require.Equal(t, backend.Delivery{
				ID: d.ID, Topic: "m", Record: d.Record, QoS: 1, Identifiers: []uint32{7}, Subscription: "$share/g/jobs/+", AppendTime: d.AppendTime,
			}, d)
			id = d.ID
		}))
		c.subscribe(shared("g", "jobs/+", 0)) // the member keeps its job
		publisher.publish(record("jobs/1", "once"), 0)
		require.Equal(t, []string{"once"}, c.take(func(d backend.Delivery) { require.Zero(t, d.QoS) }))
		c.Ack(id)
		w.requireDone()
	})
}

func TestJobsStayWithAConnectedMemberAndReturnWhenItEnds(t *testing.T) {
	simulateGroups(t, func(t *testing.T, w *world, publisher *conn) {
		slow := w.start().member("slow", 3600)
		want := publisher.publishJobs(0, 30)
		held := slow.take(nil)
		require.Len(t, held, 8)
		e := w.start()
		fast := e.member("fast", 0)
		got := fast.receive()
		for range 3 * session.JobLease / time.Second {
			time.Sleep(time.Second)
			got = append(got, fast.receive()...)
		}
		require.ElementsMatch(t, want, append(got, held...), "only the window of the slow member is held back")
		slow.Close(false, 3600)
		require.ElementsMatch(t, held, fast.receive())
		require.Empty(t, e.connect(backend.SessionOptions{ID: "slow", ExpirySeconds: 3600}).receive())
		w.requireDone()
	})
}

func TestMemberMayAcknowledgeAfterItHasUnsubscribed(t *testing.T) {
	simulateGroups(t, func(t *testing.T, w *world, publisher *conn) {
		leaving := w.start().member("leaving", 0)
		publisher.publishJobs(0, 1)
		var id uint16
		require.Len(t, leaving.take(func(d backend.Delivery) { id = d.ID }), 1)
		staying := w.start().member("staying", 0)
		leaving.leave()
		want := publisher.publishJobs(1, 5)
		leaving.Ack(id)
		require.ElementsMatch(t, want, staying.receive())
		require.Empty(t, leaving.receive())
		w.requireDone()
	})
}

func TestMessagesWaitForOfflineMembers(t *testing.T) {
	simulateGroups(t, func(t *testing.T, w *world, publisher *conn) {
		w.start().member("a", 3600).Close(false, 3600)
		want := publisher.publishJobs(0, 20)
		for n := range sessionstore.Partitions {
			w.reelect(backendtest.SessionsTopicID, n)
		}
		time.Sleep(time.Minute)
		c := w.start().connect(backend.SessionOptions{ID: "a", ExpirySeconds: 3600})
		require.ElementsMatch(t, want, c.receive())
		w.requireDone()
	})
}

func TestGroupEndsWithItsLastMember(t *testing.T) {
	for name, end := range map[string]func(e *edge){
		"unsubscribed": func(e *edge) { e.member("a", 3600).leave() },
		"disconnected": func(e *edge) { e.member("a", 0).Close(false, 0) },
		"expired": func(e *edge) {
			e.member("a", 1).Close(false, 1)
			time.Sleep(time.Second)
		},
		"cleaned": func(e *edge) {
			e.member("a", 3600).Close(false, 3600)
			e.connect(backend.SessionOptions{ID: "a", Clean: true, ExpirySeconds: 3600}).Close(false, 3600)
		},
		"lost with its broker": func(e *edge) {
			e.member("a", 0)
			e.dead.Store(true)
			time.Sleep(14 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateGroups(t, func(t *testing.T, w *world, publisher *conn) {
				end(w.start())
				publisher.publishJobs(0, 5)
				next := w.start().member("a", 0)
				require.ElementsMatch(t, publisher.publishJobs(5, 10), next.receive())
				next.Close(false, 0)
				time.Sleep(11 * time.Second)
				require.Empty(t, w.queues())
			})
		})
	}
}

func TestGroupLosesNothingUnderFaults(t *testing.T) {
	simulateGroups(t, func(t *testing.T, w *world, publisher *conn) {
		edges, members := []*edge{w.start(), w.start(), w.start()}, make([]*conn, 3)
		for i, e := range edges {
			members[i] = e.member(strconv.Itoa(i), 3600)
		}
		w.lossy.Store(true)
		missing := map[string]bool{}
		receive := func(c *conn) {
			for _, value := range c.receive() {
				delete(missing, value)
			}
		}
		for round := range 60 {
			for _, value := range publisher.publishJobs(5*round, 5*round+5) {
				missing[value] = true
			}
			switch i := rand.N(3); rand.N(10) {
			case 0:
				w.reelect(topicID, i)
			case 1:
				members[i].take(nil)
				edges[i].dead.Store(true)
				edges[i] = w.start()
				members[i] = edges[i].connect(backend.SessionOptions{ID: strconv.Itoa(i), ExpirySeconds: 3600})
			default:
				receive(members[i])
			}
		}
		w.lossy.Store(false)
		for range 3 * session.JobLease / time.Second {
			time.Sleep(time.Second)
			for _, c := range members {
				receive(c)
			}
		}
		require.Empty(t, missing)
		w.requireDone()
	})
}

func TestGroupsAndOrdinarySubscriptionsTakeTurns(t *testing.T) {
	simulateGroups(t, func(t *testing.T, w *world, publisher *conn) {
		c := w.start().member("a", 0)
		c.subscribe(subscription("plain", 1))
		for range 8 {
			publisher.publish(record("plain", "plain"), 0)
		}
		publisher.publishJobs(0, 8)
		time.Sleep(time.Millisecond)
		require.Equal(t, 4, strings.Count(strings.Join(c.take(nil), " "), "plain"))
	})
}

func TestGroupsOfATopicAreLimited(t *testing.T) {
	simulateGroups(t, func(t *testing.T, w *world, c *conn) {
		for i := range sessionstore.MaxGroups {
			_, err := w.leader.Do(t.Context(), &wire.Request{UpdateSessionGroup: &wire.UpdateSessionGroup{
				Action: wire.GroupJoin, Session: "gone", Connection: 1, Name: "g",
				Group: wire.SessionGroup{Topic: topicID, Subscription: strconv.Itoa(i), Pattern: "#"},
			}})
			require.NoError(t, err)
		}
		require.ErrorIs(t, c.try(shared("g", "#", 1)).Err, &protocol.Error{Code: protocol.CodeLimitExceeded})
		time.Sleep(6 * time.Second)
		require.NoError(t, c.try(shared("g", "#", 1)).Err)
		require.Len(t, w.queues(), 1)

		require.ErrorIs(t, c.try(shared("g", strings.Repeat("x", protocol.MaxPolicyPatternBytes+1), 1)).Err, protocol.ErrInvalidRequest)
		compacted := shared("g", "a", 1)
		compacted.Targets[0].Topic = "m.retained"
		require.ErrorIs(t, c.try(compacted).Err, &protocol.Error{Code: protocol.CodeUnsupported})
		compacted.Targets = append(compacted.Targets, backend.SubscriptionTarget{Topic: "m", Pattern: "a"})
		require.NoError(t, c.try(compacted).Err)
		compacted.Targets[0].Required = true
		require.ErrorIs(t, c.try(compacted).Err, &protocol.Error{Code: protocol.CodeUnsupported})
	})
}

func TestRightsOnGroups(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.Govern(map[string][]wire.Rule{
			"billing": {{Role: protocol.RoleConsume, Topics: "m", Subscription: "billing"}},
			"alice":   {{Role: protocol.RoleConsume, Topics: "m", KeyPrefix: "alice/"}},
		})
		e := w.start()
		for _, c := range []struct {
			who, group, pattern string
			allowed             bool
		}{
			{"billing", "billing", "#", true},
			{"billing", "other", "#", false},
			{"alice", "alice.jobs", "alice/+", true},
			{"alice", "alice.jobs", "#", false},
			{"alice", "alice.jobs", "+/jobs", false},
			{"alice", "billing", "alice/+", false},
			{"alice", "bob.jobs", "alice/+", false},
		} {
			client := &conn{t: t, w: w, woken: make(chan struct{}, 1)}
			var err error
			client.Session, err = login(t, e.Backend, backend.Credentials{Token: []byte(c.who)}).OpenSession(t.Context(), backend.SessionOptions{ID: c.who}, client)
			require.NoError(t, err)
			if err := client.try(shared(c.group, c.pattern, 1)).Err; c.allowed {
				require.NoError(t, err, "%+v", c)
			} else {
				require.ErrorIs(t, err, protocol.ErrForbidden, "%+v", c)
			}
			client.Close(false, 0)
		}
	})
}
