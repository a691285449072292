package latency

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// maxBurst is how many packets the relay reads before it looks at those that are due.
	maxBurst = 64
	maxSleep = 100 * time.Millisecond
)

// delayLine holds each item for the same time, so the first is always due first.
type delayLine[T any] struct {
	delay   time.Duration
	release func(T) error
	items   []T
	due     []time.Time
}

func (l *delayLine[T]) add(item T) {
	l.items, l.due = append(l.items, item), append(l.due, time.Now().Add(l.delay))
}

func (l *delayLine[T]) untilDue() time.Duration {
	if len(l.due) == 0 {
		return maxSleep
	}
	return max(0, time.Until(l.due[0]))
}

func (l *delayLine[T]) releaseDue() error {
	for ; l.untilDue() == 0; l.items, l.due = l.items[1:], l.due[1:] {
		if err := l.release(l.items[0]); err != nil {
			return err
		}
	}
	return nil
}

// Relay delays packets and fsyncs until its parent ends. It makes raw system calls on one thread, because Go's timers
// have a resolution of a millisecond, and because ordinary calls would keep the runtime's monitor thread busy.
func Relay() error {
	var p Profile
	if _, err := fmt.Sscanf(os.Getenv(profileVariable), "%d %d", &p.RoundTrip, &p.Fsync); err != nil {
		return fmt.Errorf("only a benchmark can start the relay: %w", err)
	}
	runtime.LockOSThread()
	// A refusal makes the delays less exact, which the measured ones then show.
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0)
	_ = unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_FIFO, Priority: 1, Flags: unix.SCHED_FLAG_RESET_ON_FORK}, 0)

	polled := []unix.PollFd{{Fd: -1, Events: unix.POLLIN}, {Fd: -1, Events: unix.POLLIN}}
	if p.RoundTrip > 0 {
		polled[0].Fd = tunFD
		if err := unix.SetNonblock(tunFD, true); err != nil {
			return err
		}
	}
	if p.Fsync > 0 {
		polled[1].Fd = notifyFD
	}
	var device packets
	frames := delayLine[[]byte]{delay: p.RoundTrip / 2, release: device.deliver}
	fsyncs := delayLine[uint64]{delay: p.Fsync, release: resumeFsync}
	for {
		if err := errors.Join(frames.releaseDue(), fsyncs.releaseDue(), poll(polled, min(frames.untilDue(), fsyncs.untilDue()))); err != nil {
			return err
		}
		if polled[1].Revents&unix.POLLIN != 0 {
			if id, ok := receiveFsync(); ok {
				fsyncs.add(id)
			}
		}
		for n := 0; polled[0].Revents != 0 && n < maxBurst; n++ {
			frame, err := device.receive()
			if err != nil {
				return err
			} else if frame == nil {
				break
			}
			if len(frames.items) < maxQueued {
				frames.add(frame)
			}
		}
	}
}

func poll(fds []unix.PollFd, limit time.Duration) error {
	timeout := unix.NsecToTimespec(int64(limit))
	_, _, errno := unix.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&fds[0])), uintptr(len(fds)), uintptr(unsafe.Pointer(&timeout)), 0, 0, 0) //nolint:gosec // see Relay
	if errno != 0 && errno != unix.EINTR {
		return os.NewSyscallError("ppoll", errno)
	}
	return nil
}
