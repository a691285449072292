//go:build faults

package transaction

import "github.com/trunkline/trunkline/internal/failpoint"

func bug(name string) bool { return failpoint.Bug(name) }
