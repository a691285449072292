package mqtt

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
)

var largeBuffers = sync.Pool{New: func() any { return new([largeReadBytes]byte) }}

// input holds the bytes that have been read and not handled.
type input struct {
	unread []byte
	large  *[largeReadBytes]byte // nil unless it is borrowed
	filled bool                  // the last read left no room in the buffer
	small  [smallReadBytes]byte
}

// release discards the unread bytes, and goes back to the small buffer.
func (in *input) release() {
	if in.large != nil {
		largeBuffers.Put(in.large)
	}
	in.unread, in.large, in.filled = nil, nil, false
}

// read reads once, behind the unread bytes.
func (in *input) read(from io.Reader) error {
	if in.filled && in.large == nil {
		in.large = largeBuffers.Get().(*[largeReadBytes]byte)
	}
	buffer := in.small[:]
	if in.large != nil {
		buffer = in.large[:]
	}
	kept := copy(buffer, in.unread)
	n, err := from.Read(buffer[kept:])
	if in.unread, in.filled = buffer[:kept+n], kept+n == len(buffer); n > 0 {
		return nil // the next read repeats the error
	}
	return err
}

// awaitInput waits until the client has taken its answers, and then gives it a time to send more; 0 means no limit. The
// time that the reader spends elsewhere therefore never counts against the client.
func (c *conn) awaitInput(timeout time.Duration) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.answers) > maxAnswerBytes && c.cause == nil {
		c.changed.Wait()
	}
	if c.cause != nil {
		if !c.replaced || c.session == nil || c.ctx.Err() != nil || len(c.answers) > maxAnswerBytes {
			return c.cause
		}
		timeout = quietTime
	}
	deadline := c.loginBy
	if deadline.IsZero() && timeout > 0 {
		deadline = time.Now().Add(timeout)
	}
	c.reading = true
	_ = c.socket.SetReadDeadline(deadline) // if the socket is closed, the read reports that
	return nil
}

// fill reads until n bytes are unread, which must be at most largeReadBytes.
func (c *conn) fill(n int) error {
	if len(c.in.unread) >= n {
		return nil
	}
	if len(c.in.unread) == 0 {
		c.in.release()
	}
	for begun := time.Now(); len(c.in.unread) < n; {
		timeout := c.keepAlive
		if len(c.in.unread) > 0 {
			timeout = c.patience(begun)
		}
		err := c.awaitInput(timeout)
		if err == nil {
			err = c.in.read(c.stream)
		}
		if err != nil {
			return c.readFailure(err)
		}
	}
	return nil
}

// patience returns how long the next bytes may take, of a part of a packet that has been awaited since some time.
func (c *conn) patience(begun time.Time) time.Duration {
	left := max(stallTimeout-time.Since(begun), 1)
	return min(left, cmp.Or(c.keepAlive, left))
}

// readFailure explains an error that is a timeout.
func (c *conn) readFailure(err error) error {
	switch {
	case !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, context.DeadlineExceeded):
		return err
	case !c.loginBy.IsZero():
		return failf(reasonStalled, "the client has not sent CONNECT within %v", loginTimeout)
	case len(c.in.unread) > 0:
		return failf(reasonStalled, "the rest of a packet has not arrived within %v, or within the keep-alive", stallTimeout)
	}
	return packet.Errorf(packet.KeepAliveTimeout, "the client has sent nothing for %v", c.keepAlive)
}

// readHeader returns the header of the next packet, and leaves it unread.
func (c *conn) readHeader() (h packet.Header, err error) {
	for {
		if h, err = packet.ParseHeader(c.in.unread); err != nil || h.Size > 0 {
			return h, err
		}
		if err = c.fill(len(c.in.unread) + 1); err != nil {
			return h, err
		}
	}
}

// readPacket reads the packet that has a header. A PUBLISH has its own memory. Any other is valid until the next read.
func (c *conn) readPacket(h packet.Header, p *packet.Packet) error {
	size := h.Size + h.Length
	err := c.fill(min(size, largeReadBytes))
	if err != nil {
		return err
	}
	body := c.in.unread[h.Size:min(size, len(c.in.unread))]
	switch {
	case size > largeReadBytes:
		if body, err = c.readLarge(body, h.Length); err != nil {
			return err
		}
	case h.Type == packet.Publish:
		body = bytes.Clone(body)
	}
	c.in.unread = c.in.unread[min(size, len(c.in.unread)):]
	c.server.metrics.received[h.Type].Inc()
	return p.Decode(h, body, c.version)
}

// readLarge reads the rest of a body that exceeds the buffer, into new memory.
func (c *conn) readLarge(body []byte, length int) ([]byte, error) {
	for body = body[:len(body):len(body)]; len(body) < length; {
		if len(body) == cap(body) {
			body = append(make([]byte, 0, min(length, bodyGrowth*len(body))), body...)
		}
		end := min(len(body)+largeReadBytes, cap(body))
		for begun := time.Now(); len(body) < end; {
			if err := c.awaitInput(c.patience(begun)); err != nil {
				return nil, err
			}
			n, err := c.stream.Read(body[len(body):end])
			if body = body[:len(body)+n]; n == 0 && err != nil { // otherwise the next read repeats the error
				return nil, c.readFailure(err)
			}
		}
	}
	return body, nil
}

// readPackets handles the packets of a connected client, and returns why it has stopped.
func (c *conn) readPackets() error {
	for c.ctx.Err() == nil {
		h, err := c.readHeader()
		if err != nil {
			return err
		}
		switch size, limit := h.Size+h.Length, c.server.maxPacketBytes; {
		case size > limit:
			return packet.Errorf(packet.PacketTooLarge, "%s has %d bytes, at most %d are allowed", h.Type, size, limit)
		case size > largeReadBytes:
			err = c.serveLarge(h)
		default:
			err = c.servePacket(h)
		}
		if err != nil {
			return err
		}
	}
	return c.ctx.Err()
}

// serveLarge is servePacket within the broker's budget. A header alone cannot reserve any of it, and the reserve above
// its limit is left to clients that are known to hold nothing else.
func (c *conn) serveLarge(h packet.Header) error {
	if err := c.fill(largeReadBytes); err != nil {
		return err
	}
	if h.Type == packet.Publish { // a client that waits for its quota must not hold the budget meanwhile
		if err := c.session.Prepay(c.ctx, h.Length); err != nil {
			return err
		}
	}
	budget := c.server.cfg.InFlight
	if err := budget.Acquire(c.ctx, h.Length, nil); err != nil {
		return err
	}
	defer budget.Release(h.Length)
	return c.servePacket(h)
}

func (c *conn) servePacket(h packet.Header) error {
	var p packet.Packet
	if err := c.readPacket(h, &p); err != nil {
		return err
	}
	switch p.Type {
	case packet.Publish:
		return c.publish(&p)
	case packet.PubRel:
		return c.release(p.ID)
	case packet.PubAck, packet.PubComp, packet.PubRec:
		if p.Type != packet.PubRec || p.Code.Failed() {
			c.session.Ack(p.ID)
		} else if !c.session.Received(p.ID) {
			return c.send(&packet.Packet{Type: packet.PubRel, ID: p.ID, Code: packet.PacketIDNotFound})
		}
		return nil
	case packet.Subscribe, packet.Unsubscribe:
		return c.changeSubscriptions(&p)
	case packet.PingReq:
		return c.send(&packet.Packet{Type: packet.PingResp})
	case packet.Disconnect:
		return c.disconnect(&p)
	}
	return packet.Errorf(packet.ProtocolError, "a connected client cannot send %s", p.Type)
}

func (c *conn) disconnect(p *packet.Packet) error {
	expiry := p.Properties.Number(packet.SessionExpiry, c.expiry)
	if c.expiry == 0 && expiry != 0 {
		return packet.Errorf(packet.ProtocolError, "DISCONNECT cannot set a session expiry interval if CONNECT had none")
	}
	c.expiry, c.dropWill = min(expiry, c.server.maxExpiry), p.Code == packet.Success
	return errDisconnected
}
