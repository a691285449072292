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
// Bits 0 and 1 of the attributes give the compression. In version 1 all other bits are zero, and there is a record at
// every offset. In version 2, bits 2 and 3 give the format of the payload:
//
//	1  sparse: the count is that of the offsets covered, and each record has its offset delta as a fifth field
//	2  Kafka: the u32 uncompressed size of the records, and a Kafka record batch as it came; the compression bits are 0
//
// Bit 4 marks a Kafka batch that belongs to a transaction, and bit 5 with it the marker that ends one. In every format
// the batches of a partition cover its offsets without holes, so code that moves batches needs only the header. Readers
// refuse all other values. Brokers write sparse batches, to deliver compacted or filtered records, and in place of
// markers, aborted batches, and batches from which queue retention has removed records. Importers write them to keep
// the offsets of another log; see [AppendImported].
//
// Only brokers write and read the Kafka format. [FromKafka] checks and wraps what a Kafka producer sent, [AppendNative]
// converts it for a native client, and [AppendKafka] gives any batch to a Kafka consumer. [Records] reads all formats.
//
// The package defines the layout, checksums, compression and record encoding. It does no I/O, reads no clock and starts
// no goroutines. Its functions are safe for concurrent use, but a Builder or Iterator is not.
//
// Invariants:
//
//  1. A broker changes only bytes 8 to 36. The producer's body CRC reaches the consumer unchanged, unless the broker
//     has to change a header for access control, set the timestamps, convert the batch for the other protocol, or
//     replace compression that some Kafka clients cannot read.
//  2. Check needs only the bytes it is given, does not allocate unless it fails, and never decompresses.
//  3. Decompression never yields more than the declared size, which never exceeds MaxBatchBytesLimit.
//  4. A batch covers at least one offset. Unless it is sparse, it holds exactly as many records as its header declares.
package batch
