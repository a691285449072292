//go:build !faults

package sessionstore

func bug(string) bool { return false }
