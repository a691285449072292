package mqtt

import (
	"bytes"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/internal/budget"
)

// charge is the part of a budget that a packet holds until it has been handled.
type charge struct {
	pool   *budget.Pool
	holder budget.Holder
	bytes  int
}

func (h *charge) release() {
	h.pool.Release(h.holder, h.bytes)
	h.bytes = 0
}

// tryCharge adds bytes from the budget for read-ahead, for which nobody waits, and reports whether that has room.
func (c *conn) tryCharge(held *charge, n int) bool {
	held.pool, held.holder = c.server.cfg.Budgets().MQTTReadAhead, c.principal.Holder()
	ok := held.pool.TryAcquire(held.holder, n)
	if ok {
		held.bytes += n
	}
	return ok
}

// chargeUpload charges n bytes of a large packet that have arrived, so that a slow link reserves nothing in advance.
//
// Incomplete packets could fill a budget and wait for each other for ever. A packet that finds no room therefore waits
// for its whole length in the budget for requests, and then needs nothing more.
func (c *conn) chargeUpload(held *charge, h packet.Header, n int) error {
	if held.bytes == h.Length || c.tryCharge(held, n) {
		return nil
	}
	if c.awaitHandler(0); c.tryCharge(held, n) {
		return nil
	}
	whole := charge{c.server.cfg.Budgets().Requests, c.principal.Holder(), h.Length}
	whole.holder.Target = c.uploadTarget(h)
	c.mu.Lock()
	resume := c.pauseReading()
	c.mu.Unlock()
	err := whole.pool.Acquire(c.ctx, whole.holder, whole.bytes)
	c.mu.Lock()
	resume()
	if c.mu.Unlock(); err == nil {
		held.release()
		*held = whole
	}
	return err
}

// uploadTarget returns the budget's target for the packet whose beginning is unread. Each partition has two, so that
// bulky packets on slow links leave room for smaller ones.
func (c *conn) uploadTarget(h packet.Header) uint64 {
	var p packet.Packet
	_ = p.Decode(h, c.in.unread[h.Size:], c.version) // the complete packet is checked later
	if alias := int(p.Properties.Number(packet.TopicAlias, 0)); len(p.Topic) == 0 && alias > 0 && alias <= len(c.aliases) {
		p.Topic = c.aliases[alias-1]
	}
	target := budget.Partition(c.session.PartitionOf(c.server.cfg.Mapping.locate(p.Topic)))
	if h.Length > bulkyBytes {
		return ^target
	}
	return target
}

// readLarge reads the rest of a body that exceeds the buffer, and returns all of it in new memory. A CONNECT has no charge.
func (c *conn) readLarge(part []byte, h packet.Header, held *charge) ([]byte, error) {
	parts, length := [][]byte{part}, h.Length
	defer func() {
		for _, borrowed := range parts[1:] {
			largeBuffers.Put((*[largeReadBytes]byte)(borrowed[:largeReadBytes]))
		}
	}()
	for {
		if held != nil {
			if err := c.chargeUpload(held, h, len(part)); err != nil {
				return nil, err
			}
		}
		if length -= len(part); length == 0 {
			return bytes.Join(parts, nil), nil
		}
		part = largeBuffers.Get().(*[largeReadBytes]byte)[:min(length, largeReadBytes)]
		parts = append(parts, part)
		for rest := part; len(rest) > 0; {
			if err := c.awaitInput(); err != nil {
				return nil, err
			}
			n, err := c.stream.Read(rest)
			if rest = rest[n:]; n == 0 && err != nil { // otherwise the next read repeats the error
				return nil, c.readFailure(err)
			}
		}
	}
}
