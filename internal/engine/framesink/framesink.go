// Package framesink encodes the output of consumers and workers as frames of the native protocol, and decodes the
// input of consumers. The native listener and the fake broker share it.
package framesink

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Sink implements consume.Sink, queue.Sink and keyserver.Sink by appending frames to Frames. The zero value is ready to
// use.
type Sink struct{ Frames []byte }

// Share appends a share frame.
func (s *Sink) Share(m *wire.Share) { s.add(protocol.KindShare, m) }

// Activate appends an activate frame.
func (s *Sink) Activate(m *wire.Activate) { s.add(protocol.KindActivate, m) }

// Revoke appends a revoke frame.
func (s *Sink) Revoke(m *wire.Revoke) { s.add(protocol.KindRevoke, m) }

// Deactivated appends a deactivated frame.
func (s *Sink) Deactivated(m *wire.Deactivated) { s.add(protocol.KindDeactivated, m) }

// AckOK appends an ack-OK frame.
func (s *Sink) AckOK(m *wire.AckOK) { s.add(protocol.KindAckOK, m) }

// Gap appends a gap frame.
func (s *Sink) Gap(m *wire.Gap) { s.add(protocol.KindGap, m) }

// CaughtUp appends a caught-up frame.
func (s *Sink) CaughtUp(m *wire.CaughtUp) { s.add(protocol.KindCaughtUp, m) }

// Jobs appends a jobs frame.
func (s *Sink) Jobs(m *wire.Jobs) { s.add(protocol.KindJobs, m) }

// Settled appends a settled frame.
func (s *Sink) Settled(m *wire.Settled) { s.add(protocol.KindSettled, m) }

// KeyResponse appends a key-response frame.
func (s *Sink) KeyResponse(m *wire.KeyResponse) { s.add(protocol.KindKeyResponse, m) }

func (s *Sink) add(k protocol.Kind, m interface{ Append([]byte) []byte }) {
	s.Frames = wire.AppendFrame(s.Frames, k, m)
}

// BatchBuffer returns Frames followed by room for the headers of a deliver frame, so that batches are read from the log
// straight into that frame. Frames does not change until Deliver is called.
func (s *Sink) BatchBuffer() []byte {
	return wire.AppendDeliverHeader(frame.Begin(s.Frames, protocol.KindDeliver), wire.DeliverHeader{})
}

// Deliver completes the frame that BatchBuffer began.
func (s *Sink) Deliver(h wire.DeliverHeader, buf []byte) {
	start := len(s.Frames)
	wire.AppendDeliverHeader(buf[:start+frame.HeaderSize], h)
	s.Frames = frame.End(buf, start)
}

// Len returns the size of Frames.
func (s *Sink) Len() int { return len(s.Frames) }

// Truncate discards all but the first n bytes of Frames.
func (s *Sink) Truncate(n int) { s.Frames = s.Frames[:n] }

// Consumer is the part of a consume.Consumer that acts on the frames of its client.
type Consumer interface {
	Credit(bytes uint32)
	Ack(wire.Ack) error
	Extend(wire.Extend) error
	Release(protocol.Activation) error
}

// Dispatch decodes a frame from a consumer's client, and passes it to c.
func Dispatch(c Consumer, k protocol.Kind, body []byte) error {
	switch k {
	case protocol.KindCredit:
		var m wire.Credit
		if err := m.Decode(body); err != nil {
			return err
		}
		c.Credit(m.Bytes)
		return nil
	case protocol.KindAck:
		var m wire.Ack
		if err := m.Decode(body); err != nil {
			return err
		}
		return c.Ack(m)
	case protocol.KindExtend:
		var m wire.Extend
		if err := m.Decode(body); err != nil {
			return err
		}
		return c.Extend(m)
	case protocol.KindRelease:
		var m wire.Release
		if err := m.Decode(body); err != nil {
			return err
		}
		return c.Release(m.Activation)
	}
	return protocol.Errorf(protocol.CodeUnexpectedFrame, "%s", k)
}
