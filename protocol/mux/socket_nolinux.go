//go:build !linux

package mux

import "syscall"

func kernelRTT(syscall.RawConn) RTT { return RTT{} }

func kernelDelivered(syscall.RawConn) bool { return false }
