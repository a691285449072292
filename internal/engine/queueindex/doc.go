// Package queueindex indexes the unfinished messages of one shared subscription on one replica, so that a leader finds
// the messages that are due, urgent or expired without reading the log again.
//
// The index is derived from the log and from the committed state of the subscription. It is not replicated, and it is
// no part of any promise about formats: an index that is missing, damaged or of another version is rebuilt by reading
// the unfinished messages. Its files therefore need no fsync. Followers keep their index up to date too, so that a
// failover costs only the records of the last second.
//
// An ordinary message costs nothing: it is ready unless the index says otherwise. Bitmaps in memory hold the messages
// that are not due yet, those that have expired, and those of each other priority. Two kinds of entries are collected
// in memory, and then written to immutable sorted files (runs):
//
//	timer   a time, and the message that becomes due or expires then; each run is read once, from its beginning
//	key     the hash of a key, and a message that has it; only for ordered subscriptions
//
// The files of an index begin with its name:
//
//	NAME.manifest   the bitmaps, the entries that are in no run yet, and the position in each run
//	NAME.ID         a run
//
// Invariants:
//
//  1. Every message below End that is not final has been added, if it matches a key pattern that the index suits. Only
//     committed state makes the index forget a message.
//  2. A run is deleted only after a manifest without it was written.
//  3. An Index is used by one goroutine at a time.
//
// Bounds: memory takes at most 3 bits per offset for each bitmap in use, about runEntries entries of each kind, one
// block per run of timers, and one byte per key entry. The disk takes 16 bytes per entry.
package queueindex
