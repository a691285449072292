// Package native is the listener for Trunkline's own protocol.
//
// It handles what follows a connection's handshake: the hello, heartbeats, metadata pushes, the frames of produce,
// consume, work, key and request streams, and relaying to other brokers. It translates all of them into calls of a
// [backend.Principal], which makes every decision. It knows QUIC and TCP only as transport.Conn and
// transport.Stream.
//
// A connection has one goroutine that accepts streams, and one per stream. Produce, consume and key streams also have
// a writer goroutine, as does the control stream while it has output. All end with the connection, and Close waits for
// them. A panic in one of them closes only its connection.
//
// Invariants:
//
//  1. Nothing else is served until the hello has been accepted.
//  2. A produce stream's batches are acknowledged in order, and nothing is acknowledged after an error.
//  3. Only a stream's own goroutines wait for its peer, partition or credit. Shared goroutines only signal them.
//  4. A refused frame or stream gets an error frame (or an ack with an error) and the end of the stream, not a reset,
//     so that the peer can read the reason.
//  5. The body of a first frame or batch is read only after the connection's budget has granted its size, and a batch
//     takes no more memory than the server's budget has granted. Other frames have small size limits, and frames that
//     do not belong on their stream are refused by their header.
//  6. When a stream's handler returns, both directions are closed, whichever side gave up first, so the stream no
//     longer counts towards the connection's limit.
//  7. A stream is relayed only while nothing on it awaits an answer, and never by two brokers in a row.
//
// Bounds (see [Limits]): silence within a first frame or a body times out, but a slow sender may continue, because it
// would otherwise resend from the start. Reading blocks at the in-flight byte limits of the connection and the server.
// More than protocol.MaxInFlightBatches end a produce
// stream with CodeInvalidRequest. A request counts until its response is read, and excess requests wait until their
// timeout and then fail with CodeOverloaded. Excess pongs are dropped. A write blocked for WriteTimeout resets its
// stream.
package native
