package mqtt

import (
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// world is a listener on a broker that leads all partitions. The names meters/KEY/reading are mapped to the topic
// "readings", and all others to "mqtt". A write to one of its connections blocks until the other side has read it.
type world struct {
	*backendtest.Cluster
	t              testing.TB
	server         *Server
	registry       *fakeRegistry
	tcp, webSocket *pipeListener
	log, readings  *backendtest.Partition
	sequence       protocol.Sequence
}

const (
	maxExpiry = time.Hour
	poolBytes = 4 << 20
)

// received returns the bytes of packets that are charged to the budgets.
func (w *world) received() int {
	pools := w.server.cfg.Budgets()
	return pools.Requests.Usage().Used + pools.MQTTReadAhead.Usage().Used
}

func newWorld(t testing.TB) *world {
	w := &world{Cluster: backendtest.NewCluster(t), t: t, tcp: newPipeListener(), webSocket: newPipeListener()}
	w.HostSessions()
	w.log, w.readings = w.HostTopic(50, "mqtt", 1, false)[0], w.HostTopic(51, "readings", 1, false)[0]
	w.HostTopic(52, "mqtt.retained", 1, true)
	w.HostTopic(53, "readings.retained", 1, true)
	cfg := w.Config()
	w.registry = &fakeRegistry{}
	w.registry.Store(new([]backend.MQTTMapping))
	cfg.Now, cfg.Sessions.Relocate = time.Now, Relocator(w.registry.Mappings)
	pools := &cfg.Budgets
	for _, pool := range []**budget.Pool{
		&pools.Requests, &pools.MQTTReadAhead, &pools.MQTTPublishes, &pools.MQTTDeliveries, &pools.MQTTLoads, &pools.MQTTSubscriptions,
	} {
		*pool = budget.NewPool("test", "bytes", poolBytes)
		t.Cleanup(func() { require.Zero(t, (*pool).Usage().Used, "a budget has leaked") })
	}
	w.server = Start(Config{
		API: backendtest.Start(t, cfg).API(), Ports: []Port{{Socket: w.tcp, Transport: TCP}, {Socket: w.webSocket, Transport: WebSocket}},
		Mapping: newMapping(t, "meters/{key}/reading=readings"), MaxSessionExpiry: maxExpiry, Registerer: cfg.Registerer,
		Slots: budget.Demand{new(budget.SlotTable).NewSlots("mqtt_connections", "connections", 10)},
	})
	t.Cleanup(w.server.Close)
	return w
}

// simulate runs a test in simulated time.
func simulate(t *testing.T, test func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newWorld(t)) })
}

// simulateVersions runs a test for each version.
func simulateVersions(t *testing.T, test func(*testing.T, *world, packet.Version)) {
	for name, v := range map[string]packet.Version{"3.1.1": packet.V311, "5": packet.V5} {
		t.Run(name, func(t *testing.T) { simulate(t, func(t *testing.T, w *world) { test(t, w, v) }) })
	}
}

func (w *world) dial(v packet.Version) *mqtttest.Client { return mqtttest.New(w.t, w.tcp.dial(), v) }

// connect returns a client with a clean session.
func (w *world) connect(v packet.Version, id string, properties ...packet.Property) *mqtttest.Client {
	w.t.Helper()
	c := w.dial(v)
	c.Connect(packet.Login{ClientID: []byte(id), Clean: true}, properties...)
	return c
}

// resume returns a client with a persistent session, and whether that was present.
func (w *world) resume(v packet.Version, id string) (*mqtttest.Client, bool) {
	w.t.Helper()
	c := w.dial(v)
	return c, c.Connect(packet.Login{ClientID: []byte(id)}, number(packet.SessionExpiry, uint32(maxExpiry.Seconds()))).SessionPresent
}

// records returns what a partition holds.
func (w *world) records(p *backendtest.Partition) (records []batch.Record) {
	synctest.Wait()
	b, _ := p.Read(0, 1<<30, nil)
	for len(b) > 0 {
		first, rest, err := batch.Split(b)
		require.NoError(w.t, err)
		it, err := batch.Records(first, batch.ReadOptions{})
		require.NoError(w.t, err)
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			records = append(records, r)
		}
		b = rest
	}
	return records
}

// write appends records to the topic "mqtt", as another protocol would.
func (w *world) write(records ...batch.Record) {
	builder := batch.NewBuilder(batch.None)
	for _, r := range records {
		require.NoError(w.t, builder.Add(r))
	}
	b, err := builder.Build(nil, 7, 0, w.sequence)
	require.NoError(w.t, err)
	w.sequence += protocol.Sequence(len(records))
	_, _, err = w.log.Put(b)
	require.NoError(w.t, err)
}

// closed returns how many connections have ended for a reason.
func (w *world) closed(reason string) int {
	synctest.Wait()
	return int(testutil.ToFloat64(w.server.metrics.closed.WithLabelValues(reason)))
}

// idle checks that a client is sent nothing.
func idle(c *mqtttest.Client) {
	synctest.Wait()
	c.Ping()
}

func number(id packet.PropertyID, n uint32) packet.Property {
	return packet.Property{ID: id, Number: n}
}
func text(id packet.PropertyID, s string) packet.Property {
	return packet.Property{ID: id, Data: []byte(s)}
}

func user(name, value string) packet.Property {
	return packet.Property{ID: packet.UserProperty, Name: []byte(name), Data: []byte(value)}
}

type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newPipeListener() *pipeListener {
	return &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (l *pipeListener) dial() net.Conn {
	client, server := net.Pipe()
	l.conns <- server
	return client
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error { l.once.Do(func() { close(l.closed) }); return nil }
func (*pipeListener) Addr() net.Addr { return &net.TCPAddr{} }
