// Package transport accepts connections from clients, over QUIC and over TLS on TCP (package mux).
//
// It owns the sockets, the TLS handshake and the limits that apply before authentication. It decides who may
// connect, but not what a client may do. No other broker package imports quic-go; they use [Conn] and [Stream].
//
// All types are safe for concurrent use, except that only one goroutine at a time may read a Stream, and only one may
// write or close it.
//
// Invariants:
//
//  1. An unread stream cannot block its connection, because a stream's receive window is much smaller than the
//     connection's, which is open from the start.
//  2. A stream counts towards MaxStreams until its handler releases it, so a peer cannot create more work by opening
//     and abandoning streams.
//  3. Close notifies the peer. A broker that restarts with the same key answers packets of its old connections with a
//     stateless reset.
//
// Bounds: a QUIC connection that finds no pending lease (package budget) gets the transport error
// CONNECTION_REFUSED. A peer blocks at MaxStreams streams and at ConnWindow unread bytes, and all windows together grow
// by at most GrowBudget. Handshakes are paced (handshakeQueue), and a client that would wait longer than patience is
// refused. Once half of the connections are in use, unknown clients must prove their address with a QUIC Retry. Up to 2
// x maxRecent addresses are remembered.
//
// TCP connections wait for their leases in the kernel's backlog, and share the other limits and the handshake queue.
// They are refused with a TLS alert, wait in the queue
// for at most tcpPatience, and may have only mux.InitialWindow unread bytes until [Conn.Authenticated].
package transport
