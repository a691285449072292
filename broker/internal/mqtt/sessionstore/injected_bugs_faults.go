//go:build faults

package sessionstore

import "github.com/trunkline/trunkline/internal/failpoint"

func bug(name string) bool { return failpoint.Bug(name) }
