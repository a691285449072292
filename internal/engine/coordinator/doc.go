// Package coordinator provides the life cycle of a coordinator, which serves from memory the state of the compacted
// partitions that this broker leads. Consumer groups, transactions and MQTT sessions each have one.
//
// A [Manager] runs one [Instance] for each such partition, and the coordinator supplies the instance's [State]. An
// instance starts when the broker becomes the leader or a call needs it, and takes these steps:
//
//  1. It waits until the partition's previous instance on this broker has ended.
//  2. It commits an operation that is bound to its leadership. That fences all earlier instances on any broker, because
//     none of their appends can take effect afterwards.
//  3. It loads the state from the key index.
//  4. It serves. A call changes the state, queues the records of the change with the [Writer], and waits until they are
//     committed. The state is therefore always the key index plus the writer's queue.
//  5. It stops when the leadership ends, a step fails or the manager is closed. It fails the waiting calls with
//     protocol.CodeNotLeader, waits for its goroutines, and unloads the state.
//
// If the broker still leads, the next call replaces a stopped instance at once. Without a call, the manager does so
// after a pause, because sessions must expire and decided transactions must finish although no client asks.
//
// An idle instance has one goroutine and no timer, and proposes nothing.
package coordinator
