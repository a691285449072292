// Package sites tests the archive and a standby site with real processes and real object stores. `make sites` runs it,
// and prints how long clients paused and how much a forced promotion lost.
package sites
