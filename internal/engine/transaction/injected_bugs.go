//go:build !faults

package transaction

func bug(string) bool { return false }
