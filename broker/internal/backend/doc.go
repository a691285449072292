// Package backend is what a protocol for clients needs of the broker: partitions, metadata, who leads and when that changes, and budgets
// of memory.
//
// It owns nothing. Package native serves Trunkline's own protocol with it; another protocol is a package beside that one. Here are
// the interfaces that both use, so that either can be tested without a cluster, and From... for the real parts.
//
// Everything may be called from any goroutine.
package backend
