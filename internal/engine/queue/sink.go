package queue

import "github.com/trunkline/trunkline/protocol/wire"

// Sink receives the output of [Worker.Fill]. A listener implements it to encode that output in its protocol. The
// methods must not block or call the Worker. The messages, including the bytes of a batch, are read-only and valid only
// during the call.
type Sink interface {
	// Jobs delivers messages that are leased to the worker.
	Jobs(*wire.Jobs)
	// Settled reports how many calls of [Worker.Settle] are committed, and which of their verdicts were stale.
	Settled(*wire.Settled)
	// Len returns how many bytes the sink has buffered.
	Len() int
	// Truncate discards what was added since Len returned n. Fill calls it when it can read only part of a delivery.
	Truncate(n int)
}
