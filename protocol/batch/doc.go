// Package batch implements the record batch, which has the same encoding in the producer, the Raft command, the segment
// and the consumer.
//
//	    0       1       2       3       4       5       6       7
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//	 0 |  length (whole batch)         |  ver  | attr  |  reserved, 0  |
//	   +-------+-------+-------+-------+-------+-------+-------+-------+  \
//	 8 |  base offset                                                  |   |
//	   +-------+-------+-------+-------+-------+-------+-------+-------+   | written
//	16 |  leader epoch                                                 |   | by the
//	   +-------+-------+-------+-------+-------+-------+-------+-------+   | broker
//	24 |  append time, Unix ms                                         |   |
//	   +-------+-------+-------+-------+-------+-------+-------+-------+   |
//	32 |  stamp CRC32C of [0:32)       |  body CRC32C of [40:length)   |  / (stamp CRC)
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//	40 |  producer ID                                                  |
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//	48 |  producer epoch               |  record count                 |
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//	56 |  base sequence                                                |
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//	64 |  timestamp of the first record, Unix ms                       |
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//	72 |  greatest timestamp, Unix ms                                  |
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//	80 |  payload: records, or u32 unpacked size and packed records    |
//
// The package defines the layout, checksums, compression and record encoding. It does no I/O, reads no clock and starts
// no goroutines. Its functions are safe for concurrent use, but a Builder or Iterator is not.
//
// Invariants:
//
//  1. A broker changes only bytes 8 to 36. The producer's body CRC reaches the consumer unchanged, unless the broker
//     has to change a header for access control.
//  2. Check needs only the bytes it is given, does not allocate unless it fails, and never decompresses.
//  3. Decompression never yields more than the declared size, which never exceeds MaxBatchBytesLimit.
//  4. A batch holds at least one record, and exactly as many as its header declares.
package batch
