package consume

import "github.com/trunkline/trunkline/protocol/wire"

// Sink receives the output of [Consumer.Fill]. A listener implements it to encode that output in its protocol. The
// methods must not block or call the Consumer, and the messages are valid only during the call.
type Sink interface {
	// Share tells a member which partitions to open. An empty one confirms the join.
	Share(*wire.Share)
	// Activate reports that the consumer has become the active one on its partition.
	Activate(*wire.Activate)
	// Revoke asks the active consumer to release the partition.
	Revoke(*wire.Revoke)
	// Deactivated reports that an activation has ended.
	Deactivated(*wire.Deactivated)
	// AckOK reports a committed cursor.
	AckOK(*wire.AckOK)
	// Gap reports records that retention removed before they were delivered.
	Gap(*wire.Gap)
	// CaughtUp reports that the latest value of every matching key has been delivered.
	CaughtUp(*wire.CaughtUp)
	// BatchBuffer returns the buffer to which Fill appends batches from the log, so that the sink need not copy them.
	// The next call, if Fill makes one, is to Deliver.
	BatchBuffer() []byte
	// Deliver receives the result of BatchBuffer with one or more whole batches appended.
	Deliver(h wire.DeliverHeader, buf []byte)
}
