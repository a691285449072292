package main

import (
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The Go runtime's monitor thread (sysmon) wakes with the first system call after an idle moment, and then polls every 20 µs
// until the process is idle again. With small synchronous writes, that caused half of a broker's context switches. The runtime
// has no setting for it, but Linux lengthens a thread's sleeps by its timer slack.
//
// Without CAP_SYS_NICE, a thread can set only its own slack, and no Go code runs on sysmon. A new thread inherits the slack of
// its creator, however. The process therefore raises its slack, executes itself again, and restores the slack of the threads
// that run goroutines. If a step fails, the broker runs with the kernel's default.
const (
	// sysmonSlack delays the moment at which sysmon takes the processor from a thread that is blocked in a system call. The
	// runtime itself allows 10 ms for that, and a slow fsync releases its processor beforehand (package storefs).
	sysmonSlack = 2 * time.Millisecond
	// slackVariable passes the original slack, in nanoseconds, to the second execution.
	slackVariable = "TRUNKLINED_TIMER_SLACK"
	// spareThreads are started in addition to one per processor. A thread that sysmon has to start inherits sysmonSlack, and
	// the timers that it waits for may be late by that much.
	spareThreads = 16
)

// Only init is certain to run on the main thread. An exec from another thread would lose the parent-death signal.
func init() {
	text, executed := os.LookupEnv(slackVariable)
	if !executed {
		execWithSlack()
		return
	}
	_ = os.Unsetenv(slackVariable) // it cannot fail on Linux
	if slack, err := strconv.Atoi(text); err == nil && slack > 0 {
		restoreSlack(time.Duration(slack), runtime.GOMAXPROCS(0)+spareThreads)
	}
}

// execWithSlack replaces the process with a new execution whose threads have sysmonSlack. It returns if it cannot.
func execWithSlack() {
	original := timerSlack()
	path, ok := ownPath()
	if !ok || original <= 0 || original >= sysmonSlack {
		return
	}
	// syscall.Exec takes back the runtime's increase of the limit on open files, even if it then fails.
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) != nil {
		return
	}
	setTimerSlack(sysmonSlack)
	_ = syscall.Exec(path, os.Args, append(os.Environ(), slackVariable+"="+strconv.Itoa(int(original)))) //nolint:gosec // the running program
	setTimerSlack(original)
	_ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &files) // the process had this limit a moment ago
}

// ownPath returns the path by which the program was started, so that the process keeps its name. It reports false if that path
// does not lead to the running program.
func ownPath() (string, bool) {
	path, err := exec.LookPath(os.Args[0])
	if err != nil {
		return "", false
	}
	named, err := os.Stat(path)
	if err != nil {
		return "", false
	}
	running, err := os.Stat("/proc/self/exe")
	return path, err == nil && os.SameFile(named, running)
}

// restoreSlack sets the slack of the calling thread and of n others. The runtime uses its idle threads before it starts new
// ones, and keeps all of them afterwards.
func restoreSlack(slack time.Duration, n int) {
	setTimerSlack(slack)
	onThreads(n, func() { setTimerSlack(slack) })
}

// onThreads calls f on n different threads.
func onThreads(n int, f func()) {
	var called, ended sync.WaitGroup
	called.Add(n)
	for range n {
		ended.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			f()
			called.Done()
			called.Wait()
		})
	}
	ended.Wait()
}

// timerSlack returns the slack of the calling thread, or 0 if the kernel does not report it.
func timerSlack() time.Duration {
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		return 0
	}
	return time.Duration(slack)
}

func setTimerSlack(slack time.Duration) {
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(slack), 0, 0, 0) // a refusal costs only speed
}
