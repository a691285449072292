// Package overload holds the state with which a client reacts to overloaded brokers. [Notices] keeps what the brokers
// have asked for, [Trickle] paces the classes that are held back entirely, and [Window] estimates how many
// unacknowledged bytes a partition needs to stay busy.
//
// The package does no I/O and starts no goroutine. Notices keeps one entry for each pair of a live connection and a
// broker, and Trickle one for each pair of a broker and a class.
package overload
