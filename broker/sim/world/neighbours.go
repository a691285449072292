package world

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/broker/sim/plan"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/sockets"
)

const (
	// rogueMessage is the size of a misbehaving tenant's messages.
	rogueMessage = 30 << 10
	// stallAfter is the number of bytes after which a connection stalls. It is past the login, and within a message.
	stallAfter = 24 << 10
)

// misbehaviour is what the clients of a rogue tenant do. Each is just enough to fill one of the small budgets.
type misbehaviour struct {
	clients                 int
	publishes               int // by each client, all at once
	receives                int // messages that are published for the clients, which acknowledge none
	stallReads, stallWrites bool
}

var misbehaviours = map[string]misbehaviour{
	"flood":          {clients: 2, publishes: 24},
	"not-reading":    {clients: 6, receives: 24, stallReads: true},
	"not-acking":     {clients: 2, receives: 24},
	"stalled-upload": {clients: 36, publishes: 1, stallWrites: true},
	"connections":    {clients: smallConnectionLimit},
}

// rogues returns the misbehaving tenants. Each has one topic, about which the model knows nothing.
func (w *world) rogues() (names []string) {
	for _, s := range w.planned("misbehave") {
		names = append(names, s.Text("rogue"))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (w *world) createRogueTopics(ctx context.Context) (err error) {
	for _, name := range w.rogues() {
		spec := client.TopicSpec{Partitions: 1, TopicConfig: client.TopicConfig{RetentionBytes: 2 << 20}}
		err = errors.Join(err, errorOf(w.operator.Admin().CreateTopic(ctx, name+".t", spec)))
	}
	return err
}

// deleteRogueTopics keeps their abandoned subscriptions out of the final health check.
func (c *call) deleteRogueTopics() error {
	return c.administer(func(ctx context.Context) (err error) {
		for _, name := range c.rogues() {
			err = errors.Join(err, c.deleteTopic(ctx, c.operator.Admin(), name+".t"))
		}
		return err
	})
}

// rogue is a misbehaving application.
type rogue struct {
	*call
	misbehaviour
	tenant, topic string
	network       sockets.Network
}

// misbehave runs a rogue, and lets the quiet tenant use each protocol meanwhile. It records no event, so the model accepts
// no failure of another tenant because of it. The brokers may refuse the rogue itself anything.
func (c *call) misbehave() error {
	tenant := c.Text("rogue")
	return c.exclusively(tenant, func() error {
		c.app = c.application(tenant)
		defer c.app.kill()
		ctx, cancel := c.lifetime()
		defer cancel()
		r := rogue{call: c, misbehaviour: misbehaviours[c.Text("how")], tenant: tenant, topic: tenant + ".t"}
		r.network = stallingNetwork{c.networkOf(c.app), r.misbehaviour, ctx}
		run := rogue.runNative
		if via := c.Text("via"); c.config.Has(via) {
			run = map[string]func(rogue, context.Context, int) error{"kafka": rogue.runKafka, "mqtt": rogue.runMQTT}[via]
		}
		var all sync.WaitGroup
		for i := range r.clients {
			all.Go(func() { r.traceError(untilEnd(ctx, run(r, ctx, i))) })
		}
		if r.receives > 0 {
			time.Sleep(500 * time.Millisecond) // The consumers subscribe.
			feeder := rogue{c, misbehaviour{publishes: r.receives}, tenant, r.topic, c.networkOf(c.app)}
			all.Go(func() { r.traceError(untilEnd(ctx, feeder.runNative(ctx, 0))) })
		}
		if r.stallWrites || r.publishes == 0 { // A flood is over as soon as time passes.
			time.Sleep(500 * time.Millisecond)
		}
		for _, s := range quietSteps() {
			all.Go(func() { c.perform(c.ctx, s, false) })
		}
		all.Wait()
		return nil
	})
}

func quietSteps() plan.Plan {
	on := func(verb string, args ...string) plan.Step {
		return step(verb, append(args, "app=quiet2", "topic=quiet.t")...)
	}
	return plan.Plan{
		on("publish", "key=k1", "size=30K"), on("read"), on("kafka-produce", "key=k2", "size=30K"), on("kafka-read"),
		on("mqtt-publish", "key=k3", "size=30K", "qos=1"),
	}
}

func (r rogue) traceError(err error) {
	if err != nil {
		r.tracef("    %s: %v", r.tenant, err)
	}
}

func (r rogue) runNative(ctx context.Context, id int) error {
	var opts []client.Option
	if r.stallReads || r.stallWrites || id >= 4 { // QUIC is too expensive for a crowd.
		opts = append(opts, client.WithTransport(client.TransportTCP))
	}
	nc, err := r.connect(ctx, r.network, r.tenant, r.tenant, opts...)
	if err != nil {
		return err
	}
	defer nc.Close(ctx)
	switch {
	case r.publishes > 0:
		var p *client.Producer
		p, err = nc.Producer(ctx, r.topic, client.WithCompression(client.NoCompression))
		for i := 0; i < r.publishes && err == nil; i++ {
			err = p.Send(ctx, client.Record{Key: []byte("k"), Value: make([]byte, rogueMessage)}, func(client.Receipt, error) {})
		}
	case r.stallReads:
		_, err = nc.Reader(ctx, r.topic)
	case r.receives > 0:
		var worker *client.Worker
		for worker, err = nc.Worker(ctx, r.topic, fmt.Sprint("work", id)); err == nil; {
			_, err = worker.Receive(ctx)
		}
	}
	<-ctx.Done()
	return err
}

func (r rogue) runKafka(ctx context.Context, id int) error {
	opts := append(r.kafkaOptions(r.tenant), r.kafkaDialer(r.network), kgo.ClientID(r.tenant))
	if r.receives > 0 {
		opts = append(opts, kgo.ConsumeTopics(r.topic), kgo.FetchMinBytes(int32(r.receives*rogueMessage)))
	}
	if r.receives > 0 && !r.stallReads {
		opts = append(opts, kgo.ConsumerGroup(fmt.Sprint(r.topic, id)), kgo.DisableAutoCommit())
	}
	kc, err := kgo.NewClient(opts...)
	if err != nil {
		return err
	}
	defer kc.Close()
	for range r.publishes {
		kc.Produce(ctx, &kgo.Record{Topic: r.topic, Value: make([]byte, rogueMessage)}, nil)
	}
	err = kc.Ping(ctx)
	<-ctx.Done()
	return err
}

// runMQTT sends all its packets without waiting, and ignores the answers.
func (r rogue) runMQTT(ctx context.Context, _ int) error {
	socket, err := r.network.DialContext(ctx, "tcp", r.endpoints(mqttPort)[0])
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { socket.Close() })
	r.running.Go(func() { _, _ = io.Copy(io.Discard, socket) })
	name := []byte(r.topic + "/k")
	login := packet.Login{ClientID: fmt.Append(nil, r.tenant, r.unique()), Clean: true, UserName: []byte(r.tenant), Password: token(r.tenant)}
	packets := []packet.Packet{{Type: packet.Connect, Login: &login}}
	if r.receives > 0 {
		packets = append(packets, packet.Packet{Type: packet.Subscribe, ID: 1, Filters: []packet.Filter{{Text: name, QoS: 1}}})
	}
	message := packet.Message{QoS: 1, Topic: name, Payload: make([]byte, rogueMessage)}
	for i := range uint16(r.publishes) {
		packets = append(packets, packet.Packet{Type: packet.Publish, ID: i + 1, Message: message})
	}
	for _, p := range packets {
		if _, err := socket.Write(p.Append(nil, packet.V5)); err != nil {
			return err
		}
	}
	<-ctx.Done()
	return nil
}

// stallingNetwork makes TCP connections that stall as a misbehaviour says.
type stallingNetwork struct {
	sockets.Network
	misbehaviour
	life context.Context // A stalled read ignores deadlines, so a client could not close if the stall outlasted this.
}

func (n stallingNetwork) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := n.Network.DialContext(ctx, network, addr)
	if err != nil || !n.stallReads && !n.stallWrites {
		return conn, err
	}
	c := &stallingConn{Conn: conn, misbehaviour: n.misbehaviour}
	c.open, c.cancel = context.WithCancel(n.life)
	return c, nil
}

type stallingConn struct {
	net.Conn
	misbehaviour
	read, written int
	open          context.Context
	cancel        context.CancelFunc
}

func (c *stallingConn) Read(b []byte) (int, error) {
	if c.stallReads && c.read >= stallAfter {
		<-c.open.Done()
		return 0, net.ErrClosed
	}
	n, err := c.Conn.Read(b[:min(len(b), stallAfter)])
	c.read += n
	return n, err
}

// Write drops the stalled bytes instead of blocking, because TLS holds a mutex while it writes.
func (c *stallingConn) Write(b []byte) (int, error) {
	if !c.stallWrites {
		return c.Conn.Write(b)
	}
	n, err := c.Conn.Write(b[:min(len(b), stallAfter-c.written)])
	if c.written += n; err != nil {
		return n, err
	}
	return len(b), nil
}

func (c *stallingConn) Close() error {
	c.cancel()
	return c.Conn.Close()
}
