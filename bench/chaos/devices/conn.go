package devices

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/eclipse/paho.mqtt.golang/packets"
)

const (
	keepAlive = 10 * time.Second
	// ioLimit bounds a write, and the read of a packet that has begun.
	ioLimit = 10 * time.Second
)

// conn is a connection that a broker has accepted. It belongs to one goroutine, but Close may interrupt that.
type conn struct {
	net.Conn
	in      *bufio.Reader
	out     *bufio.Writer
	written time.Time
}

// newConnect returns the CONNECT of a persistent session without a will.
func newConnect(id string) *packets.ConnectPacket {
	return &packets.ConnectPacket{
		FixedHeader: packets.FixedHeader{MessageType: packets.Connect}, ProtocolName: "MQTT", ProtocolVersion: 4,
		ClientIdentifier: id, Keepalive: uint16(keepAlive / time.Second),
	}
}

// dial connects within a time limit, and reports whether the broker has found a session.
func dial(ctx context.Context, address string, connect *packets.ConnectPacket, limit time.Duration) (_ *conn, present bool, err error) {
	socket, err := (&net.Dialer{Timeout: limit}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, false, err
	}
	c := &conn{Conn: socket, in: bufio.NewReader(socket), out: bufio.NewWriter(socket)}
	c.send(connect)
	p, err := c.receive(time.Now().Add(limit))
	if ack, ok := p.(*packets.ConnackPacket); ok && ack.ReturnCode == packets.Accepted {
		return c, ack.SessionPresent, nil
	}
	if err == nil && p == nil {
		err = fmt.Errorf("%s has not answered CONNECT within %v", address, limit)
	} else if err == nil {
		err = fmt.Errorf("the answer to CONNECT is %v", p)
	}
	return nil, false, errors.Join(err, c.Close())
}

// send buffers a packet. The buffer keeps any error, which the next flush returns.
func (c *conn) send(p packets.ControlPacket) {
	c.written = time.Now()
	_ = c.SetWriteDeadline(c.written.Add(ioLimit))
	_ = p.Write(c.out)
}

func (c *conn) subscribe(subscriptions ...subscription) {
	p := &packets.SubscribePacket{FixedHeader: packets.FixedHeader{MessageType: packets.Subscribe, Qos: 1}, MessageID: 1}
	for _, s := range subscriptions {
		p.Topics, p.Qoss = append(p.Topics, s.filter), append(p.Qoss, s.qos)
	}
	c.send(p)
}

// receive returns the next packet, or nil if none begins before the deadline. It flushes before it waits.
func (c *conn) receive(deadline time.Time) (packets.ControlPacket, error) {
	if c.in.Buffered() == 0 {
		if err := errors.Join(c.out.Flush(), c.SetReadDeadline(deadline)); err != nil {
			return nil, err
		}
		if _, err := c.in.Peek(1); errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
	}
	if err := c.SetReadDeadline(time.Now().Add(ioLimit)); err != nil {
		return nil, err
	}
	return packets.ReadPacket(c.in)
}

// disconnect sends DISCONNECT, and waits until the broker closes the connection. Closing it first could reset it, and the
// broker might then never read the packet.
func (c *conn) disconnect() error {
	c.send(packets.NewControlPacket(packets.Disconnect))
	if err := errors.Join(c.out.Flush(), c.SetReadDeadline(time.Now().Add(ioLimit))); err != nil {
		return err
	}
	_, err := io.Copy(io.Discard, c.in)
	return err
}
