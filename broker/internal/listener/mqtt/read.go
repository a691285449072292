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

// awaitInput waits until the client has taken its answers, and then starts the timeout of a read. The time that the reader
// spends elsewhere therefore never counts against the client.
func (c *conn) awaitInput() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.answers) > maxAnswerBytes && !c.awaitWriter() {
		return failf(reasonStalled, "the client has not read its answers for %v", c.socket.timeout)
	}
	timeout := c.readTimeout()
	if c.cause != nil {
		if !c.replaced || c.session == nil || c.ctx.Err() != nil || len(c.answers) > maxAnswerBytes {
			return c.cause
		}
		timeout = quietTime
	}
	c.reading = true
	c.socket.await(timeout)
	return nil
}

// awaitWriter waits until there is room for answers or the connection ends, and reports false if the client has stalled;
// mu is held. The client's pings are not read meanwhile, so a short keep-alive does not apply.
func (c *conn) awaitWriter() bool {
	for c.socket.await(max(c.keepAlive, stallTimeout)); len(c.answers) > maxAnswerBytes && c.cause == nil; {
		left := c.socket.timeLeft()
		if left <= 0 {
			return false
		}
		c.awaitChange(left)
	}
	return true
}

// awaitChange is changed.Wait with a timeout.
func (c *conn) awaitChange(timeout time.Duration) {
	defer time.AfterFunc(timeout, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.changed.Broadcast()
	}).Stop()
	c.changed.Wait()
}

// fill reads until n bytes are unread, which must be at most largeReadBytes.
func (c *conn) fill(n int) error {
	if len(c.in.unread) >= n {
		return nil
	}
	if len(c.in.unread) == 0 {
		c.in.release()
	}
	for len(c.in.unread) < n {
		err := c.awaitInput()
		if err == nil {
			err = c.in.read(c.stream)
		}
		if err != nil {
			return c.readFailure(err)
		}
	}
	return nil
}

// readTimeout returns how long the client may make no progress; 0 means no limit.
func (c *conn) readTimeout() time.Duration {
	switch {
	case c.session == nil:
		return loginTimeout
	case len(c.in.unread) > 0:
		return cmp.Or(c.keepAlive, stallTimeout)
	}
	return c.keepAlive
}

// readFailure explains an error that is a timeout.
func (c *conn) readFailure(err error) error {
	switch {
	case !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, context.DeadlineExceeded):
		return err
	case c.session == nil:
		return failf(reasonStalled, "the client has sent nothing for %v during its login", loginTimeout)
	case len(c.in.unread) > 0:
		return failf(reasonStalled, "the client has sent nothing for %v in the middle of a packet", c.readTimeout())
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

// readPacket reads the packet that has a header. A request has its own memory. Any other packet is valid until the next read.
func (c *conn) readPacket(h packet.Header, p *packet.Packet, held *charge) error {
	size := h.Size + h.Length
	err := c.fill(min(size, largeReadBytes))
	if err != nil {
		return err
	}
	body := c.in.unread[h.Size:min(size, len(c.in.unread))]
	switch {
	case size > largeReadBytes:
		if body, err = c.readLarge(body, h, held); err != nil {
			return err
		}
	case h.Type == packet.Publish, h.Type == packet.Subscribe, h.Type == packet.Unsubscribe:
		body = bytes.Clone(body)
	}
	c.in.unread = c.in.unread[min(size, len(c.in.unread)):]
	c.server.metrics.received[h.Type].Inc()
	return p.Decode(h, body, c.version)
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
			c.awaitReadAhead()
		}
		if err := c.servePacket(h); err != nil {
			return err
		}
	}
	return c.ctx.Err()
}

// servePacket handles a control packet at once, and queues any other.
func (c *conn) servePacket(h packet.Header) error {
	var held charge
	defer held.release()
	var p packet.Packet
	if err := c.readPacket(h, &p, &held); err != nil {
		return err
	}
	switch p.Type {
	case packet.Publish:
		err := c.preparePublish(&p)
		if err == nil {
			c.enqueue(&p, h.Length, &held)
		}
		return err
	case packet.PubRel:
		if !c.tryRelease(p.ID) {
			c.enqueue(&p, h.Length, &held)
		}
		return nil
	case packet.PubComp:
		c.session.Completed(p.ID)
		return nil
	case packet.PubAck, packet.PubRec:
		if p.Type != packet.PubRec || p.Code.Failed() {
			c.session.Ack(p.ID)
		} else if !c.session.Received(p.ID) {
			return c.send(&packet.Packet{Type: packet.PubRel, ID: p.ID, Code: packet.PacketIDNotFound})
		}
		return nil
	case packet.Subscribe, packet.Unsubscribe:
		c.enqueue(&p, h.Length, &held)
		return nil
	case packet.PingReq:
		return c.answerPing()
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
