// Package wire defines the control messages and their msgpack encoding.
//
// A message is a msgpack array of its fields, in the order of the struct. New fields are added at the end: a reader
// skips fields that it does not know and treats absent ones as zero. A request or response is encoded as [tag, body].
// The package does not validate the meaning of a message, such as names, limits and states; that is left to the broker
// and the client. Functions are safe for concurrent use on different messages.
//
// Invariants:
//
//  1. Decode never panics, does not retain its input, and allocates O(len(input)) whatever the input claims.
//  2. Decode reads back exactly what Append wrote, except that empty lists and byte strings become nil and
//     human-readable texts are truncated to fit their frame.
//  3. Append does not allocate if the slice has enough capacity.
package wire
