// Package udp reads the datagrams of a QUIC socket with few system calls.
//
// Where the system supports it (Linux 5.0 and later), the package enables generic receive offload. The kernel then
// returns a run of equal-sized datagrams from one sender in a single buffer, which this package splits. A sender with
// segmentation offload passes runs of about fourteen packets to the kernel. Without receive offload, each packet costs
// a wake-up, a socket buffer and part of a system call, and on loopback the kernel must first split the run.
//
// The package owns the receive buffers but not the socket. It never writes, never inspects a datagram and starts no
// goroutines. A Receiver is not safe for concurrent use.
//
// Invariants:
//
//  1. Datagrams are returned in the order and with the boundaries with which they were sent, each with the address and
//     control messages of the buffer in which it arrived.
//  2. Received datagrams are returned before the socket is read again, and before any error from it.
//
// A Receiver has a fixed number of buffers (pieces) of maxPiece bytes, which the kernel touches only as traffic
// requires. A datagram longer than the caller's buffer is truncated, as it would be by a read from a socket.
package udp

// FirstPacket is the size of QUIC's packets until path MTU discovery finds that larger ones get through. It is the
// minimum that QUIC allows, and fits every IPv6 path.
const FirstPacket = 1200
