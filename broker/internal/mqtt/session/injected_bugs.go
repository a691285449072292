//go:build !faults

package session

func bug(string) bool { return false }
