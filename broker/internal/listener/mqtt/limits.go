package mqtt

import "time"

// The limits that a client must keep to. The Receive Maximum is not enforced, because MQTT.js ignores
// it and would be disconnected in a burst. A publisher is slowed down through its transport instead.
const (
	// maxAliases bounds the topic aliases of each direction, and maxAliasBytes their names together.
	maxAliases    = 64
	maxAliasBytes = 64 << 10
	// maxLoginBytes bounds the HTTP request of a WebSocket, and CONNECT. It leaves room for a large token.
	maxLoginBytes = 64 << 10
)

const (
	// smallReadBytes is the buffer in which a connection waits for a packet. It borrows one of largeReadBytes only while
	// more bytes are due. A packet that exceeds that one is charged to the broker's budget.
	smallReadBytes = 500
	largeReadBytes = 16 << 10
	// readAheadBytes bounds the requests of a connection that wait for the handler, apart from the last one. Each counts
	// requestOverhead, and fieldOverhead for each property and filter. Up to largeReadBytes need no budget.
	readAheadBytes  = 1 << 20
	requestOverhead = 320
	fieldOverhead   = 64
	// bulkyBytes separates two sizes of packets; see uploadTarget.
	bulkyBytes = 128 << 10

	// writeBytes is about the size of a write. Payloads above it are not copied.
	writeBytes = 32 << 10
	// maxAnswerBytes bounds the answers that wait for the writer. At the bound the reader waits, and only the results of
	// earlier packets are added.
	maxAnswerBytes = 16 << 10
	// maxDeliveredAliasBytes bounds the names for which a connection has given the client aliases.
	maxDeliveredAliasBytes = 4 << 10
	// maxReasonBytes bounds a reason string.
	maxReasonBytes = 256
)

const (
	// loginTimeout is how long a new connection may make no progress with its handshakes and CONNECT.
	loginTimeout = 30 * time.Second
	// failedLoginDelay slows down a client that guesses or retries in a loop.
	failedLoginDelay = 100 * time.Millisecond
	// requestTimeout bounds the opening of a session, and a change to its subscriptions.
	requestTimeout = 15 * time.Second
	// stallTimeout is how long a client may make no progress where its keep-alive cannot tell that it is gone.
	stallTimeout = 5 * time.Minute
	// A write has waited for the client if it takes longer than blockedWrite. It then reports its progress every writePoll.
	blockedWrite = 50 * time.Millisecond
	writePoll    = time.Second
	// lastPacketsTimeout is how long the reader may go on after a write has failed.
	lastPacketsTimeout = 30 * time.Second

	// pingDelay is how long a ping waits for the requests before it.
	pingDelay = 100 * time.Millisecond
	// abandonedTimeout is how long the queued requests of a client that has left without DISCONNECT may delay its will.
	abandonedTimeout = 5 * time.Second
	// closeGrace is how long a connection that must end may take to hand over the packets that it has read, and then again
	// how long it waits for their results. A takeover waits a second for both.
	closeGrace = 400 * time.Millisecond
	// quietTime is how long a connection that is taken over must be silent to end before closeGrace has passed.
	quietTime = 20 * time.Millisecond
	// lingerTimeout is how long a client has to read the last packets.
	lingerTimeout = 500 * time.Millisecond
	// drainTimeout and closeTimeout are how long Drain and Close wait for the sessions to be saved.
	drainTimeout = 3 * time.Second
	closeTimeout = time.Second
)
