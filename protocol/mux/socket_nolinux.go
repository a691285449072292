//go:build !linux

package mux

import "syscall"

func kernelRTT(syscall.RawConn) RTT { return RTT{} }
