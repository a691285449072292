// Package relay carries streams of clients from the broker that a client reached to the broker that leads, or that a request is for.
//
// It owns the connections between brokers that are made for this, and who is at the other end of a stream. It knows neither
// partitions nor frames behind the first one: package native opens a stream with Client.Open, copies its bytes, and serves the clients
// of other brokers, which come out of Relay.Accept as connections of their own.
//
// A broker has at most one such connection to each other broker, and one from it. It is dialled for the first stream and closed when it
// was not used for linkIdle. Each stream on it has flow control of its own (go-yamux): windowBytes unread on a stream stop that stream
// only, and what is unread reaches back to whoever writes it.
//
//	stream:   u8 type | u64 client | rest        the relaying broker begins each
//	greeting: u8 n, n bytes address of the client | a Hello frame; the answer is a HelloOK or Error frame
//	named:    the same, with u8 n, n bytes identity of the client before the Hello; from level 8 on, several with commas between them
//	listed:   as named, with u16 n; from level 8 on
//	opened:   the client's stream from its first frame on; answers likewise
//	goodbye:  nothing: the client has no streams here any more
//
// Invariants:
//
//  1. A client is greeted with its own Hello before it has a stream. Who it is has been found by the broker that it reached, and the leader
//     decides what it may do. It has the features that the client and the relaying broker agreed on, and a leader that lacks one of them gets
//     no streams.
//  2. A client of another broker ends with its goodbye, with the connection that it came by, or when the other broker is not alive for
//     lostAfter: nobody here watches its heartbeat.
//  3. Nothing is sent on a stream but its first frame until Client.Open has returned: an error of Open says that nothing was appended.
//  4. No stream, and no connection of this package, is in the way of Raft's messages: they have connections of their own.
package relay
