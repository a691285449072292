package mqtt

import (
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
)

// idleAnswerBytes is how much memory for answers a connection keeps without a writer.
const idleAnswerBytes = 64

// output is the memory of a running writer.
type output struct {
	buffer []byte // packets that have not been written
	failed bool   // a write has failed, so nothing more is written

	// These fields hold parts of the current delivery.
	topic, names []byte
	properties   packet.Properties
}

var outputs = sync.Pool{New: func() any { return new(output) }}

// Wake implements [backend.SessionConn].
func (c *conn) Wake() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wake()
}

// wake makes the writer look for packets; mu is held.
func (c *conn) wake() {
	if c.closed {
		return
	}
	if c.due = true; !c.writing {
		c.writing = true
		go c.write()
	}
}

// send queues an answer. It does not block. An error means that the connection must end.
func (c *conn) send(p *packet.Packet) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.queue(p) {
		return packet.Errorf(packet.PacketTooLarge, "%s exceeds the client's maximum packet size of %d", p.Type, c.maxPacket)
	}
	return nil
}

// queue is send with mu held. It reports false if the packet is too large for the client even without its reason string.
func (c *conn) queue(p *packet.Packet) bool {
	if c.closed {
		return true
	}
	answers := p.Append(c.answers, c.version)
	if len(answers)-len(c.answers) > c.maxPacket && p.Properties.Find(packet.ReasonString) != nil {
		p.Properties = nil
		answers = p.Append(c.answers, c.version)
	}
	if len(answers)-len(c.answers) > c.maxPacket {
		return false
	}
	c.answers = answers
	c.server.metrics.sent[p.Type].Inc()
	c.wake()
	return true
}

// write is the writer. It runs until nothing is due.
func (c *conn) write() {
	out := outputs.Get().(*output)
	for c.takeDue() {
		if err := c.guard(func() error { c.writeDue(out); return nil }); err != nil {
			c.stop(err)
			out.buffer, out.failed = nil, true
			c.stopWriting()
		}
	}
	if !out.failed && cap(out.buffer)+cap(out.names) <= 4*writeBytes {
		clear(out.properties[:cap(out.properties)]) // they refer to records
		outputs.Put(out)
	}
}

// takeDue reports whether the writer must go on. If not, it has ended.
func (c *conn) takeDue() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writing, c.due = c.due, false; !c.writing {
		if cap(c.answers) > idleAnswerBytes {
			c.answers = nil
		}
		c.changed.Broadcast()
	}
	return c.writing
}

// takeAnswers moves the answers to the output. It returns the session, or nil if that must not deliver.
func (c *conn) takeAnswers(out *output) *backend.Session {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.answers) > 0 {
		out.buffer, c.answers = append(out.buffer, c.answers...), c.answers[:0]
		c.changed.Broadcast()
	}
	if c.cause != nil || c.closed || c.leaving {
		return nil
	}
	return c.session
}

func (c *conn) writeDue(out *output) {
	for session := c.takeAnswers(out); session != nil; {
		d, ok := session.Next()
		if !ok {
			break
		}
		next := c.takeAnswers(out) // see invariant 3
		if skipped := c.deliver(out, &d); skipped != "" {
			c.server.metrics.skipped.WithLabelValues(skipped).Inc()
			session.Drop(d.ID)
		}
		if session = next; len(out.buffer) >= writeBytes {
			c.flush(out)
		}
	}
	c.flush(out)
}

// deliver sends a delivery, or returns why it cannot.
func (c *conn) deliver(out *output, d *backend.Delivery) (skipped string) {
	if d.Release {
		out.buffer = (&packet.Packet{Type: packet.PubRel, ID: d.ID}).Append(out.buffer, c.version)
		c.server.metrics.sent[packet.PubRel].Inc()
		return ""
	}
	var named bool
	if out.topic, named = c.server.mappings().appendName(out.topic[:0], d); !named {
		return "no_topic_name"
	}
	p := packet.Packet{
		Type: packet.Publish, ID: d.ID, Duplicate: d.Duplicate,
		Message: packet.Message{Topic: out.topic, Payload: d.Record.Value, QoS: d.QoS, Retain: d.Retain},
	}
	if c.version == packet.V5 {
		c.describe(out, d)
		p.Properties = out.properties
	}
	room := c.maxPacket - p.PublishSize(c.version)
	if room < 0 {
		return "too_large"
	}
	if room >= aliasPropertyBytes {
		c.delivered.apply(&p)
	}
	if out.buffer = p.AppendWithoutPayload(out.buffer, c.version); len(p.Payload) <= writeBytes {
		out.buffer = append(out.buffer, p.Payload...)
	} else {
		c.flush(out)
		for part := range slices.Chunk(p.Payload, 2*writeBytes) {
			c.writeAll(out, part)
			c.session.NoteProgress()
		}
	}
	c.server.metrics.sent[packet.Publish].Inc()
	return ""
}

func (c *conn) flush(out *output) {
	if ws, ok := c.stream.(*webSocket); ok {
		ws.answerPing()
	}
	c.writeAll(out, out.buffer)
	out.buffer = out.buffer[:0]
}

// writeAll writes b, unless a write has failed. A client that has closed the connection may have sent packets before, so
// the reader has some time to reach the end by itself.
func (c *conn) writeAll(out *output, b []byte) {
	for part := range slices.Chunk(b, 2*writeBytes) {
		if out.failed {
			return
		}
		c.pongs.written.Store(time.Now().UnixMilli())
		if _, err := c.stream.Write(part); err != nil {
			out.failed = true
			c.stopWriting()
			time.AfterFunc(lastPacketsTimeout, func() { c.stop(err) })
		}
	}
}

// stopWriting discards all answers from now on.
func (c *conn) stopWriting() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed, c.answers = true, nil
	c.changed.Broadcast()
}

// aliasPropertyBytes is the most that a topic alias adds to a packet, whose two lengths may each grow by a byte.
const aliasPropertyBytes = 3 + 2

// deliveredAliases gives aliases to the first topic names that a connection delivers.
type deliveredAliases struct {
	limit  int
	bytes  int
	byName map[string]uint16
}

// apply replaces the topic name of a PUBLISH with its alias, or gives the name one if there is room.
func (a *deliveredAliases) apply(p *packet.Packet) {
	alias, known := a.byName[string(p.Topic)]
	switch {
	case known:
		p.Topic = nil
	case len(a.byName) >= a.limit || a.bytes+len(p.Topic) > maxDeliveredAliasBytes:
		return
	default:
		if a.byName == nil {
			a.byName = map[string]uint16{}
		}
		alias = uint16(len(a.byName) + 1)
		a.byName[string(p.Topic)], a.bytes = alias, a.bytes+len(p.Topic)
	}
	p.Properties = append(p.Properties, packet.Property{ID: packet.TopicAlias, Number: uint32(alias)})
}
