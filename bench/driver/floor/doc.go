// Package floor measures the least that a replicated, encrypted and fsynced publish costs in Go on this machine.
//
// Each node leads for its own producers, and follows all other nodes. It verifies the checksum of a batch, sends the
// batch to the others, fsyncs it, and answers once a majority has done so. All connections use TLS over TCP. There are
// no elections, recovery, indexes, limits or stored positions, so the driver suits no workload with faults.
package floor
