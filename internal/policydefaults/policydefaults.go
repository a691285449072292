// Package policydefaults holds the values that apply where the policy of a shared subscription says 0. Brokers apply
// them, and the tool shows them.
package policydefaults

import "time"

// The default lease, and the default bounds of the delay between attempts.
const (
	Lease    = 30 * time.Second
	MinDelay = time.Second
	MaxDelay = 10 * time.Minute
)
