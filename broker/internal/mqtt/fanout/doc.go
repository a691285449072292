// Package fanout delivers the records of any partition to many filtered readers on this broker.
//
// A [Hub] reads and decodes each partition once, however many readers it has, and a reader costs nothing for a record
// that its filters do not match. The hub neither stores positions nor checks rights.
//
// A reader has a cursor for each partition, in one of these states:
//
//	live      the tail delivers to it, and its position follows the partition's head without being updated
//	full      its sink has refused a record; Reader.Resume makes it live or waiting
//	waiting   it is below the head, and queued for a scan
//	scanning  the scan delivers to it
//
// A partition has one scan at a time. The scan begins at the cursor that has waited longest, and takes along every
// waiting cursor that it passes. Thousands of readers that resume after the death of a broker thus share a few passes,
// and one that is days behind delays the others for one turn at most. Unless many records match, a read carries the
// filters of its cursors, and the replica skips the other records with its filter index (package keyscan).
//
// Invariants:
//
//  1. A sink accepts each matching record once, in the order of its partition.
//  2. Every matching record below [Reader.Position] has been accepted, or was removed by retention.
//  3. No sink delays another. The hub keeps nothing for a sink that refuses a record, and reads the record again.
//
// A topic with readers has a goroutine for each partition, and another for each scan.
package fanout
