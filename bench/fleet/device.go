package fleet

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/eclipse/paho.mqtt.golang/packets"

	"github.com/trunkline/trunkline/bench/driver"
)

const (
	keepAlive      = time.Minute
	handshakeLimit = 15 * time.Second // for one broker to confirm a connection and its subscription
	writeLimit     = 15 * time.Second
)

// deviceClient describes the client in results.
const deviceClient = "MQTT 3.1.1 over plain TCP, without a login, with the packets of paho.mqtt.golang"

// device is an MQTT 3.1.1 client that needs one goroutine. It either subscribes or publishes, with QoS 1.
type device struct {
	name    string
	filter  string // it subscribes to this in a persistent session; "": it has a clean session
	brokers []string
	wires   *driver.Wires
	// The goroutine that reads the connection calls these.
	received func(payload []byte)
	acked    func(payload []byte)

	in         *bufio.Reader
	subscribed bool

	mu      sync.Mutex // guards the following
	conn    net.Conn   // nil: not connected
	out     bytes.Buffer
	unacked []*packets.PublishPacket
	lastID  uint16
	history History
}

// connect tries the brokers in turn, from the given one on, until one accepts the device or ctx ends. It pauses only after all
// have failed. It returns the number of failed attempts, and the last error if it gives up.
func (d *device) connect(ctx context.Context, first int) (failed int, err error) {
	for pause := retryMin; ; pause = min(2*pause, retryMax) {
		for i := range d.brokers {
			if err = d.try(ctx, d.brokers[(first+i)%len(d.brokers)]); err == nil {
				d.wires.Made.Add(1)
				return failed, nil
			}
			if ctx.Err() != nil {
				return failed, err
			}
			d.wires.Failed.Add(1)
			failed++
		}
		if !sleepUntil(ctx, time.Now().Add(pause/2+rand.N(pause/2))) {
			return failed, err
		}
	}
}

func (d *device) try(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeLimit)
	defer cancel()
	conn, err := (&net.Dialer{KeepAlive: -1}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	// Without this, each closed connection would keep a local port for a minute.
	_ = conn.(*net.TCPConn).SetLinger(0)
	disarm := context.AfterFunc(ctx, func() { conn.Close() })
	d.in = bufio.NewReader(conn)
	err = d.handshake(conn)
	if !disarm() {
		err = ctx.Err()
	}
	if err != nil {
		d.drop()
		conn.Close()
		return fmt.Errorf("connect to %s: %w", addr, err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.history.Broker, d.history.Connected = addr, time.Now()
	return nil
}

// handshake opens the session, sends the unacknowledged messages again, and subscribes unless the broker has kept the subscription.
func (d *device) handshake(conn net.Conn) error {
	hello := packets.NewControlPacket(packets.Connect).(*packets.ConnectPacket)
	hello.ProtocolName, hello.ProtocolVersion, hello.Keepalive = "MQTT", 4, uint16(keepAlive.Seconds())
	hello.ClientIdentifier, hello.CleanSession = d.name, d.filter == ""
	if err := hello.Write(conn); err != nil {
		return err
	}
	answer, err := packets.ReadPacket(d.in)
	if err != nil {
		return err
	}
	accepted, ok := answer.(*packets.ConnackPacket)
	if !ok || accepted.ReturnCode != packets.Accepted {
		return fmt.Errorf("the broker answered %v", answer)
	}
	d.mu.Lock()
	d.conn = conn
	for _, p := range d.unacked {
		d.queue(p)
	}
	d.flush()
	if d.subscribed && !accepted.SessionPresent {
		d.subscribed = false
		d.history.Forgotten++
	}
	d.mu.Unlock()
	if d.filter == "" || d.subscribed {
		return nil
	}
	subscribe := packets.NewControlPacket(packets.Subscribe).(*packets.SubscribePacket)
	subscribe.MessageID, subscribe.Topics, subscribe.Qoss = 1, []string{d.filter}, []byte{1}
	d.send(subscribe)
	for err == nil && !d.subscribed {
		err = d.read()
	}
	return err
}

// serve reads from the broker until ctx ends. When the connection breaks, it connects again at once, to a random broker.
func (d *device) serve(ctx context.Context) {
	defer context.AfterFunc(ctx, d.drop)()
	d.ping(ctx, rand.N(keepAlive))
	for {
		for d.read() == nil {
		}
		d.drop()
		if ctx.Err() != nil {
			return
		}
		d.wires.Ended.Add(1)
		d.mu.Lock()
		d.history.Left = append(d.history.Left, d.history.Broker)
		d.mu.Unlock()
		if _, err := d.connect(ctx, rand.N(len(d.brokers))); err != nil {
			return
		}
	}
}

// ping sends a PINGREQ after a delay, and then at the keep-alive interval.
func (d *device) ping(ctx context.Context, delay time.Duration) {
	time.AfterFunc(delay, func() {
		if ctx.Err() == nil {
			d.send(packets.NewControlPacket(packets.Pingreq))
			d.ping(ctx, keepAlive)
		}
	})
}

// read handles one packet. The acknowledgements of messages that arrived together leave together.
func (d *device) read() error {
	packet, err := packets.ReadPacket(d.in)
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch p := packet.(type) {
	case *packets.PublishPacket:
		d.received(p.Payload)
		if p.Qos > 0 {
			ack := packets.NewControlPacket(packets.Puback).(*packets.PubackPacket)
			ack.MessageID = p.MessageID
			d.queue(ack)
		}
	case *packets.PubackPacket:
		if i := slices.IndexFunc(d.unacked, func(u *packets.PublishPacket) bool { return u.MessageID == p.MessageID }); i >= 0 {
			d.acked(d.unacked[i].Payload)
			d.unacked = slices.Delete(d.unacked, i, i+1)
		}
	case *packets.SubackPacket:
		if !bytes.Equal(p.ReturnCodes, []byte{1}) {
			return fmt.Errorf("the broker answered a subscription for QoS 1 with %#x", p.ReturnCodes)
		}
		d.subscribed = true
	}
	if d.in.Buffered() == 0 {
		d.flush()
	}
	return nil
}

// publish sends a message now or with the next connection, and again with each connection until it is acknowledged.
func (d *device) publish(topic string, payload []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastID = d.lastID%math.MaxUint16 + 1
	p := packets.NewControlPacket(packets.Publish).(*packets.PublishPacket)
	p.Qos, p.MessageID, p.TopicName, p.Payload = 1, d.lastID, topic, payload
	d.unacked = append(d.unacked, p)
	d.queue(p)
	d.flush()
}

// disconnect ends the connection in order, and waits until the broker has closed it. It is the alternative to serve.
func (d *device) disconnect() error {
	defer d.drop()
	d.send(packets.NewControlPacket(packets.Disconnect))
	d.conn.SetDeadline(time.Now().Add(handshakeLimit))
	if _, err := io.Copy(io.Discard, d.in); errors.Is(err, os.ErrDeadlineExceeded) {
		return errors.New("the broker did not close a connection after DISCONNECT")
	}
	return nil
}

func (d *device) send(p packets.ControlPacket) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.queue(p)
	d.flush()
}

// queue adds a packet to the next flush; mu is held.
func (d *device) queue(p packets.ControlPacket) {
	_ = p.Write(&d.out) // writing to a buffer never fails
}

// flush writes the queued packets, or discards them if there is no connection; mu is held. The reader learns of a failure.
func (d *device) flush() {
	defer d.out.Reset()
	if d.conn == nil || d.out.Len() == 0 {
		return
	}
	_ = d.conn.SetWriteDeadline(time.Now().Add(writeLimit)) // fails only if the write does too
	if _, err := d.conn.Write(d.out.Bytes()); err != nil {
		d.conn.Close()
	}
}

// drop closes the connection.
func (d *device) drop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conn != nil {
		d.conn.Close()
	}
	d.conn = nil
}

// report returns the history of the device, and whether it is connected.
func (d *device) report() (History, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.history, d.conn != nil
}
