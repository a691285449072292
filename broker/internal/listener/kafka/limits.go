package kafka

import "time"

// A request that exceeds one of these sizes closes its connection, as it does in Kafka.
const (
	// maxLoginBytes bounds a request of a client that has not authenticated. It leaves room for a large OAuth token.
	maxLoginBytes = 64 << 10
	// maxProduceBytes is Kafka's default for socket.request.max.bytes, which franz-go and sarama rely on.
	maxProduceBytes = 100 << 20
	// maxRequestBytes bounds all other requests. The largest are the assignments of big groups.
	maxRequestBytes = 16 << 20
	// maxElements bounds the elements of all lists of a request together, such as its topics and partitions. One may take
	// a byte on the wire and a hundred in memory.
	maxElements = 1 << 17
)

// At these bounds the reader waits.
const (
	// maxPipelined bounds the requests of a connection that have been read but not answered.
	maxPipelined = 256
	// maxSerial bounds those of them that are not Produce. They are read ahead only to notice that the client has gone.
	maxSerial = 8
)

const (
	// smallRequestBytes is the size up to which a request other than Produce is not charged to any budget, so that
	// heartbeats and fetches never wait for memory.
	smallRequestBytes = 64 << 10
	// readChunkBytes is how much of a request a client must send within stallTimeout.
	readChunkBytes = 256 << 10
	// elementBytes is about how much memory a topic or partition of a Produce request takes until it is answered.
	elementBytes = 512
	// maxClientIDBytes is how much of a client ID is kept.
	maxClientIDBytes = 255
)

const (
	// loginTimeout is how long a new connection has for the TLS handshake and for authentication.
	loginTimeout = 10 * time.Second
	// idleTimeout closes a connection without requests. It is Kafka's default, and clients close theirs a little sooner.
	idleTimeout = 10 * time.Minute
	// maxFetchWait bounds the wait of a fetch, during which the reader may not notice that the client has gone.
	maxFetchWait = idleTimeout
	// stallTimeout is how long a part of a request or response may take. Clients give up on a request by then.
	stallTimeout = 30 * time.Second
	// closeGrace is how long requests may still run after the last one was read. Clients send a final commit or
	// LeaveGroup without waiting for the response.
	closeGrace = 250 * time.Millisecond
)
