//go:build !linux && !darwin

package objectstore

// Only the tool runs on these systems, and it writes little.

func checkSpace(string, int) error { return nil }

func inheritOwner(string) {}

func syncDir(string) error { return nil }
