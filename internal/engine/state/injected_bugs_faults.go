//go:build faults

package state

// Bug reports whether an injected bug is on. The broker sets it, in builds that can be made to fail.
var Bug = func(name string) bool { return false }

func bug(name string) bool { return Bug(name) }
