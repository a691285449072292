package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/trunkline/trunkline/broker"
)

// ignoreSignals keeps the process alive through signals that say nothing about it. Service managers take death by either for a clean end and
// leave the broker down.
//
//	SIGPIPE  whoever reads the log has ended; the broker goes on without a log
//	SIGHUP   the terminal was closed, or somebody expects files to be read again
func ignoreSignals() {
	signal.Ignore(syscall.SIGPIPE) // a write to standard error then returns EPIPE
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	go func() {
		for range hangups {
			fmt.Fprintln(broker.Stderr, "trunklined: SIGHUP is ignored: renewed certificates are reloaded automatically, and other settings need a restart")
		}
	}()
}
