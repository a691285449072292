//go:build race

package client

// raceEnabled tells tests of allocations that sync.Pool drops entries at random.
const raceEnabled = true
