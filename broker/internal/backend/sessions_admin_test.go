package backend_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// watchedConn is the connection of a device that records why it is evicted.
type watchedConn chan error

func (watchedConn) Mapping() backend.SessionMapping { return nil }

func (watchedConn) Wake() {}

func (c watchedConn) Evict(why error) {
	select {
	case c <- why:
	default:
	}
}

// newSessionAdmin returns a client of a broker that leads the sessions topic and the only partition of the topic "t".
func newSessionAdmin(t *testing.T) (*world, *client) {
	w := newWorld(t, nil)
	w.Meta.Edit(func(topics []wire.TopicInfo) []wire.TopicInfo {
		topics[0].Partitions = topics[0].Partitions[:1]
		return topics
	})
	w.HostSessions()
	return w, w.connect("")
}

func (c *client) openWatched(o backend.SessionOptions) (*backend.Session, watchedConn) {
	conn := make(watchedConn, 1)
	s, err := c.OpenSession(c.t.Context(), o, conn)
	require.NoError(c.t, err)
	s.Start()
	c.t.Cleanup(func() { s.Close(false, 0) })
	return s, conn
}

func (c *client) describeSession(id string) *wire.Response {
	return c.request(&wire.Request{DescribeSession: &wire.DescribeSession{ID: id}})
}

func TestSessionRequestsDoNotCreateTheTopic(t *testing.T) {
	w := newWorld(t, nil)
	c := w.connect("")
	require.Equal(t, &wire.Sessions{}, c.request(&wire.Request{ListSessions: &wire.ListSessions{}}).ListSessions)
	require.Equal(t, protocol.CodeNotFound, c.describeSession("x").Error.Code)
	require.Equal(t, protocol.CodeNotFound, c.request(&wire.Request{DeleteSession: &wire.DeleteSession{ID: "x"}}).Error.Code)
	require.Nil(t, w.Meta.Metadata().Topic(protocol.SessionsTopic))
	require.Equal(t, protocol.CodeInvalidRequest, c.request(&wire.Request{ListSessions: &wire.ListSessions{Filter: 3}}).Error.Code)
}

func TestSessionsAreListedInPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := newSessionAdmin(t)
		var connected, offline []string
		for i := range 60 {
			id := fmt.Sprintf("meter-%02d", i)
			switch s, _ := c.openWatched(backend.SessionOptions{ID: id, ExpirySeconds: uint32(i % 4)}); {
			case i%3 > 0:
				connected = append(connected, id)
			case i%4 > 0:
				offline = append(offline, id)
				fallthrough
			default:
				s.Close(false, uint32(i%4))
			}
		}
		c.openWatched(backend.SessionOptions{ID: "phone"})
		list := func(r wire.ListSessions) (ids []string, unavailable []protocol.Partition) {
			for {
				page := c.request(&wire.Request{ListSessions: &r}).ListSessions
				require.LessOrEqual(t, len(page.Sessions), 7)
				for _, s := range page.Sessions {
					ids = append(ids, s.ID)
				}
				if r.From = page.Next; r.From == "" {
					return ids, page.Unavailable
				}
			}
		}
		all := slices.Sorted(slices.Values(slices.Concat(connected, offline)))
		for filter, want := range map[wire.SessionFilter][]string{wire.AllSessions: all, wire.ConnectedSessions: connected, wire.OfflineSessions: offline} {
			for _, limit := range []uint32{1, 7} {
				ids, unavailable := list(wire.ListSessions{Prefix: "meter-", Filter: filter, Limit: limit})
				require.Equal(t, want, ids)
				require.Empty(t, unavailable)
			}
		}

		w.Host(protocol.TopicPartition{Topic: backendtest.SessionsTopicID, Partition: 3}, nil)
		ids, unavailable := list(wire.ListSessions{Prefix: "meter-", Limit: 7})
		require.Equal(t, slices.DeleteFunc(all, func(id string) bool { return sessionstore.PartitionOf(id) == 3 }), ids)
		require.Equal(t, []protocol.Partition{3}, unavailable)
	})
}

func TestASessionIsDescribedWhileConnectedAndOffline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := newSessionAdmin(t)
		will := &backend.Will{Topic: "t", Record: batch.Record{Key: []byte("gone")}, DelaySeconds: 30}
		s, _ := c.openWatched(backend.SessionOptions{ID: "meter", ExpirySeconds: 60, Will: will, Window: 1})
		wanted := []backend.Subscription{{Name: "a/#", QoS: 1, Retained: 2, Targets: []backend.SubscriptionTarget{{Topic: "t", Pattern: "a/#"}}}}
		require.NoError(t, s.Subscribe(t.Context(), wanted, func(r []backend.Subscribed) { require.NoError(t, r[0].Err) }))
		for range 3 {
			require.NoError(t, s.Publish(t.Context(), "t", batch.Record{Key: []byte("a/b")}, 0, func(error) {}))
		}
		synctest.Wait()
		_, sent := s.Next()
		require.True(t, sent)
		want := &wire.SessionDetails{
			Session: wire.SessionInfo{ID: "meter", Broker: 1, SinceMillis: 6, ExpirySeconds: 60}, Live: true,
			Will:          &wire.WillInfo{Topic: "t", Key: []byte("gone"), DelaySeconds: 30},
			Subscriptions: []wire.SessionSubscriptionInfo{{Filter: "a/#", QoS: 1}},
			Unacked:       1, Topics: []wire.SessionLag{{Topic: "t", Measured: true, Behind: 2}},
		}
		require.Equal(t, want, c.describeSession("meter").DescribeSession)
		require.True(t, c.request(&wire.Request{ListClients: &wire.ListClients{}}).ListClients.Clients[0].MQTT)

		s.Close(true, 60)
		want.Session.Broker, want.Live, want.Will.DueMillis = 0, false, 30_006
		require.Equal(t, want, c.describeSession("meter").DescribeSession)
	})
}

func TestDeletingASessionEndsItsConnectionAndItsWill(t *testing.T) {
	for _, row := range []struct{ offline, discard bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		synctest.Test(t, func(t *testing.T) {
			w, c := newSessionAdmin(t)
			o := backend.SessionOptions{ID: "meter", ExpirySeconds: 60, Will: &backend.Will{Topic: "t", Record: batch.Record{Key: []byte("gone")}, DelaySeconds: 30}}
			s, evicted := c.openWatched(o)
			if row.offline {
				s.Close(true, 60)
			}
			request := &wire.Request{DeleteSession: &wire.DeleteSession{ID: "meter", DiscardWill: row.discard}}
			w.audit.Take()
			require.Nil(t, c.request(request).Error)
			events := w.audit.Take()
			require.Len(t, events, 1)
			require.Equal(t, fmt.Sprintf(`delete_session session "meter", DiscardWill=%t`, row.discard), events[0].Action+" "+events[0].Target)
			if !row.offline {
				require.Same(t, backend.ErrSessionDeleted, <-evicted)
				s.Close(true, 60)
			}
			require.Equal(t, protocol.CodeNotFound, c.describeSession("meter").Error.Code)
			require.Equal(t, protocol.CodeNotFound, c.request(request).Error.Code)

			s, _ = c.openWatched(o)
			require.False(t, s.Present())
			synctest.Wait()
			_, wills := w.Partitions[tp0].Bounds()
			require.Equal(t, map[bool]protocol.Offset{false: 1, true: 0}[row.discard], wills, "%+v", row)
		})
	}
}

func TestADroppedWillIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var problems []string
		w := newWorld(t, func(cfg *backend.Config) {
			cfg.Sessions.OnProblem = func(kind protocol.Problem, tp protocol.TopicPartition, records uint64, why string) {
				require.Equal(t, backendtest.SessionsTopicID, tp.Topic)
				problems = append(problems, fmt.Sprintf("%s %d %s", kind, records, why))
			}
		})
		w.HostSessions()
		s, _ := w.connect("").openWatched(backend.SessionOptions{ID: "meter", Will: &backend.Will{Topic: "t", Record: batch.Record{Key: []byte("gone")}}})
		w.Meta.Edit(func(topics []wire.TopicInfo) []wire.TopicInfo {
			return slices.DeleteFunc(topics, func(t wire.TopicInfo) bool { return t.Name == "t" })
		})
		s.Close(true, 0)
		require.Len(t, problems, 1)
		require.Contains(t, problems[0], `mqtt_messages_dropped 1 the will of "meter": `)
	})
}
