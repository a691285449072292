package consume

import (
	"math"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// mode is what a stream of a consumer is for, and so what the frames of its peer mean. Each kind of subscription is one: a reader has none,
// the consumers of a group take a partition in turns, and a membership is told which partitions to open. Manager.Open and
// Manager.Join choose.
type mode interface {
	ack(*Consumer, wire.Ack) error
	release(*Consumer, protocol.Activation) error
	extend(*Consumer, wire.Extend) error
	leave(*Consumer)
}

// noEnd is where a stream ends that goes on.
const noEnd = protocol.Offset(math.MaxUint64)

// noCursor refuses what is for those who have one.
type noCursor struct{}

func (noCursor) ack(*Consumer, wire.Ack) error {
	return protocol.Errorf(protocol.CodeUnexpectedFrame, "a reader or membership has no cursor to acknowledge")
}

func (noCursor) release(*Consumer, protocol.Activation) error {
	return protocol.Errorf(protocol.CodeUnexpectedFrame, "a reader or membership has nothing to release")
}

func (n noCursor) extend(c *Consumer, _ wire.Extend) error { return n.release(c, 0) }
