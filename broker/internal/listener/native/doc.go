// Package native is the listener for Trunkline's own protocol.
//
// It handles what follows a connection's handshake: the hello, heartbeats, metadata pushes, the frames of produce,
// consume, work and request streams, and relaying to other brokers. It translates all of them into calls of a
// [backend.Principal], which makes every decision. It knows QUIC only as transport.Conn and transport.Stream.
//
// Every connection has one goroutine that accepts streams, one for each stream, and a second one that
// writes for each produce and consume stream, and for the control stream while it has something. They all end with
// the connection; Close waits for them. A panic in one of them ends its connection and nothing else.
//
// Invariants:
//
//  1. Nothing but the hello is served before the hello was accepted.
//  2. Acks of a produce stream come in the order of its batches; nothing is acked after an error.
//  3. Only the goroutines of a stream ever wait for that stream's peer, partition or credit. Shared
//     goroutines mark and wake.
//  4. A refused frame or stream is answered by an error frame (or an ack with an error) and the end of
//     the stream, not by a reset, so that the peer can read why.
//  5. The body of a first frame or of a batch is read only after its bytes were granted by a budget of the
//     connection, that of a batch into no more memory than the budget of the server granted. Other frames
//     have small caps, and those that have no place on their stream are refused by their headers.
//  6. When a stream's handler has returned both directions of the stream are over, whoever gave up what
//     first, so that its place in the connection's bound of streams is free.
//  7. A stream is relayed to another broker only while nothing on it waits for an answer, and never by two in a row.
//
// Bounds (Limits): silence within a first frame or a body (who is slow may go on: what is given up comes
// again from its start), in-flight bytes of a connection and of the server (reading waits; within a body for
// BodyTimeout, then CodeOverloaded), protocol.MaxInFlightBatches per produce stream (more end it with
// CodeInvalidRequest), requests of a connection until their responses are taken (more wait until their
// timeout, then CodeOverloaded), pongs not yet sent (more are dropped), a write that nobody takes for
// WriteTimeout (the stream is reset).
package native
