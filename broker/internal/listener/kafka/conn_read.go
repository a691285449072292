package kafka

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/internal/wait"
)

// prefixBytes is the size, key, version and correlation ID with which every request begins.
const prefixBytes = 12

// readRequests reads and dispatches requests, and returns why there are no more.
func (c *conn) readRequests() error {
	defer c.recoverPanic()
	if err := c.handshake(); err != nil {
		return err
	}
	c.in = bufio.NewReaderSize(c.socket, 16<<10)
	for c.sasl.failed == nil {
		if err := c.awaitRequest(); err != nil {
			return err
		}
		if err := c.readRequest(); errors.Is(err, os.ErrDeadlineExceeded) {
			return failf(reasonStalled, "the client stopped sending in the middle of a request")
		} else if err != nil {
			return err
		}
	}
	return c.sasl.failed
}

// awaitRequest blocks until the first byte of a request has arrived.
func (c *conn) awaitRequest() error {
	for c.in.Buffered() == 0 {
		deadline := c.opened.Add(loginTimeout)
		if c.principal != nil {
			deadline = c.idleSince().Add(idleTimeout)
		}
		_ = c.socket.SetReadDeadline(deadline)
		_, err := c.in.Peek(1)
		switch {
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return err
		case c.principal == nil: // clients open connections before they need them
			if err := c.loginWithoutSASL(true); err != nil {
				return err
			}
		case time.Since(c.idleSince()) >= idleTimeout:
			return errors.New("the connection was idle")
		}
	}
	return nil
}

// idleSince returns since when the connection has had no unanswered request.
func (c *conn) idleSince() time.Time {
	if !wait.IsClosed(c.last) {
		return time.Now()
	}
	return c.opened.Add(time.Duration(c.answered.Load()))
}

// expectBytes sets the deadline for the next part of a request.
func (c *conn) expectBytes() {
	deadline := c.opened.Add(loginTimeout)
	if c.principal != nil {
		deadline = time.Now().Add(stallTimeout)
	}
	_ = c.socket.SetReadDeadline(deadline) // it fails only on a closed connection, and then so does the read
}

// readRequest reads one request and hands it to the writer.
func (c *conn) readRequest() error {
	c.expectBytes()
	if c.sasl.raw {
		return c.readRawSASL()
	}
	prefix, err := c.in.Peek(prefixBytes)
	if err != nil {
		return err
	}
	b := kbin.Reader{Src: prefix}
	size, key, version := int(b.Int32())-(prefixBytes-4), b.Int16(), b.Int16()
	r := &reply{api: c.server.apis[key], correlation: b.Int32(), done: make(chan struct{})}
	switch {
	case !c.greeted && prefix[0] == tlsHandshakeRecord && prefix[1] == 3:
		return failf(reasonTLS, "the client began a TLS handshake, but kafka.tls is off")
	case size < 0:
		return failf(reasonMalformed, "a request is shorter than its header")
	case r.api == nil:
		return failf(reasonUnsupported, "request %d (%s) is not supported", key, kmsg.NameForKey(key))
	case !r.api.serves(version) && key != kmsg.ApiVersions.Int16():
		return failf(reasonUnsupported, "%s version %d is not supported, only %d to %d", r.api.name, version, r.api.min, r.api.max)
	}
	_, _ = c.in.Discard(prefixBytes) // they are buffered
	if err := c.admit(r.api, size); err != nil {
		return err
	}
	queued := false
	defer func() {
		if !queued {
			c.releaseMemory(r)
		}
	}()
	body, err := c.readBody(r, size)
	if err != nil {
		return err
	}
	r.begun = time.Now()
	if err := c.dispatch(r, version, body); err != nil {
		return err
	}
	queued, c.last = true, r.done
	c.replies <- r // the writer takes every reply, also after the connection has ended
	return nil
}

// admit decides whether a request may be read, and authenticates a client that goes ahead without SASL.
func (c *conn) admit(a *api, size int) error {
	if !c.greeted {
		c.peekClientID(size)
	}
	if !a.login && (c.principal == nil || c.sasl.exchange != nil) {
		if err := c.loginWithoutSASL(false); err != nil {
			return err
		}
	}
	limit := maxRequestBytes
	switch {
	case a.login:
		limit = maxLoginBytes
	case a.start != nil:
		limit = maxProduceBytes
	}
	if size > limit {
		return failf(reasonTooLarge, "a %s request of %d bytes exceeds the limit of %d", a.name, size, limit)
	}
	if a.start != nil { // a Produce must not overtake other requests, nor hold memory while they wait
		return c.waitFor(c.lastSerial)
	}
	return nil
}

// peekClientID takes the client ID from the first request, before memory is allocated for the request.
func (c *conn) peekClientID(size int) {
	c.greeted = true
	// If the bytes do not come, reading the request fails too.
	if head, _ := c.in.Peek(min(size, 2+maxClientIDBytes)); len(head) >= 2 {
		n := max(0, int(int16(binary.BigEndian.Uint16(head))))
		c.clientID = string(head[2:min(len(head), 2+n)])
	}
}

// readBody reads the rest of a request.
func (c *conn) readBody(r *reply, size int) ([]byte, error) {
	if r.api.start != nil || size > smallRequestBytes {
		c.expectBytes()
		if _, err := c.in.Peek(min(size, c.in.Size())); err != nil { // Announcing a request takes no memory.
			return nil, err
		}
		if err := c.acquireMemory(r, size); err != nil {
			return nil, err
		}
	}
	var body []byte
	if r.api.start != nil && size > 0 {
		body = newBody(size)
	} else {
		body = make([]byte, size)
	}
	for chunk := range slices.Chunk(body, readChunkBytes) {
		c.expectBytes()
		if _, err := io.ReadFull(c.in, chunk); err != nil {
			return nil, err
		}
	}
	return body, nil
}

// acquireMemory waits until there is room for a whole request, so that readers never wait for each other's memory.
func (c *conn) acquireMemory(r *reply, size int) error {
	memory, holder := c.server.cfg.Budgets().Requests, c.principal.Holder()
	if size/2 > memory.Limit() {
		return failf(reasonTooLarge, "a %s request of %d bytes exceeds the %d that this broker has memory for", r.api.name, size, 2*memory.Limit())
	}
	if err := c.inFlight.Acquire(c.ctx, size, nil); err != nil {
		return err
	}
	r.connBytes = size
	ctx, cancel := context.WithTimeout(c.ctx, stallTimeout)
	defer cancel()
	first := memory.Clamp(size)
	if err := memory.Acquire(ctx, holder, first); err != nil {
		return failf(reasonOverloaded, "the broker had no memory for a request for %v", stallTimeout)
	}
	memory.Resize(holder, first, size)
	r.brokerBytes = size
	return nil
}

// dispatch decodes a request and decides how the writer gets its response.
func (c *conn) dispatch(r *reply, version int16, body []byte) error {
	a := r.api
	if !a.serves(version) {
		r.respond = c.unsupportedAPIVersions
		return nil
	}
	req, elements, err := a.decode(version, body)
	if err != nil {
		return failf(reasonMalformed, "%s version %d: %w", a.name, version, err)
	}
	switch {
	case a.start != nil:
		r.respond = a.start(c, c.ctx, req)
		recycleBody(body)
		c.chargeDecoded(r, elements*elementBytes)
	case a.login: // the reader owns the state of authentication
		if err := c.waitFor(c.last); err != nil {
			return err
		}
		resp := a.handle(c, c.ctx, req)
		r.respond = func() kmsg.Response { return resp }
	default:
		c.serial <- struct{}{} // the writer takes it out, also after the connection has ended
		r.serial, c.lastSerial = true, r.done
		r.respond = func() kmsg.Response { return a.handle(c, c.ctx, req) }
	}
	return nil
}

// chargeDecoded replaces the body of a Produce request in the broker's budget with what is kept until its response. The
// backend charges its copies of the batches itself, so a client that does not read its responses holds little.
func (c *conn) chargeDecoded(r *reply, bytes int) {
	c.server.cfg.Budgets().Requests.Resize(c.principal.Holder(), r.brokerBytes, bytes)
	c.inFlight.ForceAcquire(bytes)
	r.brokerBytes, r.connBytes = bytes, r.connBytes+bytes
}

// waitFor blocks until earlier requests are answered.
func (c *conn) waitFor(answered <-chan struct{}) error {
	<-answered
	return context.Cause(c.ctx)
}
