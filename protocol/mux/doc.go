// Package mux carries streams over one TCP connection. Clients use it instead of QUIC, and brokers use it to relay
// streams to each other.
//
// The wire format is yamux, with two additions on stream 2 that other implementations ignore (protocol/SPEC.md): a
// window update grants streams, and a data frame gives the code and reason of a close.
//
// The package implements that format itself, because a broker needs priorities, a write that never waits, a memory limit
// for a connection and notice of a reset. Writers encrypt their own frames, and one goroutine receives all of them.
//
// All types are safe for concurrent use, except that only one goroutine at a time may read a Stream.
//
// Invariants:
//
//  1. No call waits for the socket. Data waits in Stream.Write, where a deadline or a reset ends the wait.
//  2. An unread stream blocks only its own writer, until all unread data together reaches the limit of the session.
//  3. What was written before Stream.Close arrives, even if a reset follows.
//  4. Streams are accepted in the order in which they were opened.
//  5. A stream counts towards Config.MaxStreams until Stream.Release.
//
// Bounds: a session has one goroutine, and another while its socket is full. It stops reading while the limit of unread
// data is reached, while acceptBacklog streams wait for Accept, or while maxUnsent bytes wait for the socket. An idle
// session holds no buffers.
package mux
