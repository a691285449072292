// Package testsize scales randomised and bulk tests down under -short, so that they still run with every assertion in
// `make test` and under the race detector.
package testsize

import "testing"

// Pick returns full, or short if the tests run with -short.
func Pick[T any](full, short T) T {
	if testing.Short() {
		return short
	}
	return full
}

// Seeds is [Pick] for the number of seeds of a randomised test.
func Seeds(full, short uint64) uint64 { return Pick(full, short) }
