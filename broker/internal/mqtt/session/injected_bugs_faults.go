//go:build faults

package session

import "github.com/trunkline/trunkline/internal/failpoint"

func bug(name string) bool { return failpoint.Bug(name) }
