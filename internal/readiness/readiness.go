// Package readiness holds the answers of a broker's /readyz that other programs recognise.
package readiness

import "strings"

// Standby is the reason why a standby is not ready. Tools of other releases look for it, so it must not change.
const Standby = "this broker is a standby, and serves no clients"

// IsStandby reports whether the error of a probe quotes that reason.
func IsStandby(err error) bool { return err != nil && strings.Contains(err.Error(), Standby) }
