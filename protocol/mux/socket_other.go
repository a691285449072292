//go:build !linux && !darwin

package mux

import "syscall"

func limitUnsent(syscall.RawConn, int) {}

func tryWrite(syscall.RawConn, []byte) int { return 0 }

func atEOF(syscall.RawConn) bool { return false }
