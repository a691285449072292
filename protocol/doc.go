// Package protocol defines what brokers and clients share: identifiers, frame kinds, limits, error codes and the
// version handshake.
//
// It contains only names and numbers, and does no I/O or encoding. SPEC.md describes the byte formats, which the
// subpackages implement:
//
//	protocol/frame  length-prefixed frames on a stream
//	protocol/wire   msgpack bodies of control messages
//	protocol/batch  the record batch, one encoding from producer to disk to consumer
//	protocol/mux    streams over one TCP connection, as an alternative to QUIC
//
// Every number in this package is part of the wire format and must never be changed or reused.
package protocol
