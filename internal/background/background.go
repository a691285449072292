// Package background runs the goroutines, periodic loops and child processes of the benchmarks.
package background

import (
	"context"
	"os/exec"
	"runtime"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// Go runs f in a goroutine. The returned function cancels f's context and waits for f; it may be called repeatedly.
func Go(ctx context.Context, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() { defer close(done); f(ctx) }()
	return func() { cancel(); <-done }
}

// OpenLoop calls send for messages 0, 1, 2 and so on, at rate messages a second, until ctx ends. It catches up after a
// call that blocked. It returns how many messages were due when it last read the clock.
func OpenLoop(ctx context.Context, rate float64, send func(n int)) (due int) {
	begin, n := time.Now(), 0
	wait.Every(ctx, time.Millisecond, func() {
		for due = int(time.Since(begin).Seconds() * rate); n < due && ctx.Err() == nil; n++ {
			send(n)
		}
	})
	return due
}

// Process starts cmd and, if that succeeds, calls reap in a goroutine. reap must wait for cmd. The goroutine stays on
// the thread that forked, because the kernel sends Pdeathsig when that thread ends, not when this process does.
func Process(cmd *exec.Cmd, reap func()) error {
	started := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			reap()
		}
	}()
	return <-started
}
