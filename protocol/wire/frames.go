package wire

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
)

// AppendFrame appends a whole frame of kind k with the message m as its body. The interface makes m escape to the heap,
// so on hot paths either reuse the message or call [frame.Begin], the message's own Append and [frame.End].
func AppendFrame(dst []byte, k protocol.Kind, m interface{ Append([]byte) []byte }) []byte {
	start := len(dst)
	return frame.End(m.Append(frame.Begin(dst, k)), start)
}

// DeliverHeader is the fixed part of a deliver frame's body; whole record batches follow it. Next is
// the offset after the last record of the frame.
type DeliverHeader struct {
	Activation protocol.Activation
	Next       protocol.Offset
}

// AppendDeliverHeader appends the 16 bytes of h.
func AppendDeliverHeader(dst []byte, h DeliverHeader) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.Activation))
	return binary.BigEndian.AppendUint64(dst, uint64(h.Next))
}

// ParseDeliverHeader splits the body of a deliver frame into its header and the batches.
func ParseDeliverHeader(body []byte) (h DeliverHeader, batches []byte, err error) {
	if len(body) < protocol.DeliverHeaderSize {
		return DeliverHeader{}, nil, protocol.Errorf(protocol.CodeInvalidRequest,
			"deliver frame of %d bytes, at least %d are needed", len(body), protocol.DeliverHeaderSize)
	}
	h.Activation = protocol.Activation(binary.BigEndian.Uint64(body))
	h.Next = protocol.Offset(binary.BigEndian.Uint64(body[8:]))
	return h, body[protocol.DeliverHeaderSize:], nil
}

// Err returns the error that e carries.
func (e *Error) Err() *protocol.Error {
	return &protocol.Error{Code: e.Code, Message: e.Message, Leader: e.Leader, Epoch: e.Epoch}
}

// ErrorFrom converts err to the error to send to the peer. A [*protocol.Error] anywhere in the chain keeps its code, an
// expired context becomes CodeTimeout, and anything else becomes CodeInternal. The message covers the whole chain, so
// it still names the operation.
func ErrorFrom(err error) Error {
	if pe, ok := errors.AsType[*protocol.Error](err); ok {
		msg := pe.Message
		if whole := err.Error(); whole != pe.Error() {
			msg = whole
		}
		return Error{Code: pe.Code, Message: msg, Leader: pe.Leader, Epoch: pe.Epoch}
	}
	code := protocol.CodeInternal
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		code = protocol.CodeTimeout
	}
	return Error{Code: code, Message: err.Error()}
}
