//go:build !faults

package keyserver

import "time"

// injectStaleRead and injectEarlyExpiry are where builds with the tag faults break a promise.
func injectStaleRead() bool { return false }

func injectEarlyExpiry(ttl time.Duration) time.Duration { return ttl }
