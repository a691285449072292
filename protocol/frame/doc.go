// Package frame reads and writes the length-prefixed frames of a Trunkline stream.
//
//	 0       1       2       3       4       5       6       7       8
//	+-------+-------+-------+-------+-------+-------+-------+-------+--------
//	|          body length          | kind  | flags |   reserved    | body
//	+-------+-------+-------+-------+-------+-------+-------+-------+--------
//
// The package handles the header and the buffers that bodies are read into. It never inspects a body, leaves it to the
// caller to decide which kinds are allowed (see [Reader.Only] and [Reader.SetLimit]), and starts no goroutines. A
// Reader is not safe for concurrent use.
//
// Invariants:
//
//  1. The kind and length are checked against the protocol, Only and SetLimit before anything is allocated.
//  2. Memory use follows the bytes received, not the declared length: beyond eagerBytes, a buffer grows only as it
//     fills.
//  3. A Reader returns io.EOF only at a frame boundary. Inside a frame it returns io.ErrUnexpectedEOF.
//  4. After an error, a Reader always returns the same error.
//
// A Reader holds one frame of at most Kind.MaxBody bytes, or less if SetLimit says so. It rejects a longer frame with
// CodeFrameTooLarge, and a kind that is unknown or excluded by Only with CodeUnexpectedFrame.
package frame
