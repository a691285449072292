//go:build !faults

package state

func bug(string) bool { return false }
