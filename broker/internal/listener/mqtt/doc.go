// Package mqtt serves MQTT 3.1, 3.1.1 and 5 over TCP, TLS, WebSocket and QUIC. It only translates packets into calls of
// [backend.Session], which keeps all state and makes every decision about rights, quotas and the audit. A [Mapping]
// translates topic names into topics and keys.
//
// # Connections
//
// An idle connection has one goroutine, the reader, which handles pings, acknowledgements and DISCONNECT itself. It queues
// publishes and changes to subscriptions for the handler, which may have to wait. When that queue is full, back-pressure
// reaches the client through its transport. The handler and the writer exist only while they have work, and the login has
// a goroutine of its own, so that the reader's stack stays small. The writer gathers the queued answers and the session's
// deliveries into few writes.
//
// Invariants:
//
//  1. A publish is acknowledged only when it is stored, and refused only if a repetition would fail too. After any other
//     result the connection closes without further acknowledgements, so that the client sends the message again.
//  2. The packets that have been read are handled even if the client has closed the connection since, within the
//     time that finishRequests allows.
//  3. An answer precedes every delivery that the session returns after the answer was queued.
//  4. The session is never called with the lock of the connection held.
//
// # Bounds
//
// limits.go states the bounds and timeouts, which count from the client's last progress. Memory for a large packet is
// allocated and charged to the broker's budgets only as its bytes arrive, until the session has taken it over.
package mqtt
