package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/internal/wait"
)

// Times of what the service manager is told.
const (
	// heartbeatInterval is the pause between two beats at most; a watchdog gets three in its time, and whoever waits for the start one a second.
	heartbeatInterval = 10 * time.Second
	startupInterval   = time.Second
	// startupExtension is how much longer the start may take, counted from each beat of a broker that is alive and waits.
	startupExtension = time.Minute
)

// supervised is what of a broker the service manager is told.
type supervised interface {
	Ready() error
	Standby() bool
	Alive(context.Context) error
}

// notifier tells the service manager that started this process, with the messages of sd_notify(3), how the broker is:
//
//	before it is ready   EXTEND_TIMEOUT_USEC, as long as it is alive: a broker may wait long for the majority of a cluster, and to start
//	                     it again would not bring the others. WATCHDOG=1 too, because the process may have been ready before a change of role
//	once it is           READY=1, which a standby sends at once
//	from then on         WATCHDOG=1, as long as it is alive, ready or not
//	at the end           STOPPING=1
//	always               STATUS, in words
//
// A broker that is not alive is told nothing of: the time that the manager gives it runs out. One goroutine runs it.
type notifier struct {
	broker     supervised
	notify     func(state string) error
	log        func(line string)
	watchdog   time.Duration // how long the manager waits for a sign of life; 0: it does not
	ready      bool          // was told
	lastStatus string        // last status
}

// supervise starts to notify the service manager, if there is one, until ctx ends. The caller must call wait when ctx has ended.
func supervise(ctx context.Context, b supervised) (wait func()) {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return func() {}
	}
	log := func(line string) { fmt.Fprintln(broker.Stderr, "trunklined:", line) }
	watchdog, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		log("the watchdog is disabled: " + err.Error())
	}
	n := &notifier{broker: b, log: log, watchdog: watchdog, notify: func(state string) error {
		_, err := daemon.SdNotify(false, state)
		return err
	}}
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.run(ctx)
	}()
	return func() { <-done }
}

func (n *notifier) run(ctx context.Context) {
	for {
		n.heartbeat(ctx)
		select {
		case <-ctx.Done():
			if errors.Is(context.Cause(ctx), broker.ErrRestart) { // After STOPPING=1, systemd would expect the process to end.
				n.send("restarting", daemon.SdNotifyWatchdog)
			} else {
				n.send("draining, then closing", daemon.SdNotifyStopping)
			}
			return
		case <-time.After(n.interval()):
		}
	}
}

func (n *notifier) interval() time.Duration {
	p := heartbeatInterval
	if n.watchdog > 0 {
		p = min(p, n.watchdog/3)
	}
	if !n.ready {
		p = min(p, startupInterval)
	}
	return p
}

// heartbeat takes at most a pause.
func (n *notifier) heartbeat(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, n.interval())
	defer cancel()
	alive, ready := n.broker.Alive(ctx), n.broker.Ready()
	switch {
	case alive != nil:
		n.send("not alive: " + alive.Error())
	case n.broker.Standby():
		n.ready = true
		n.send("standby", daemon.SdNotifyReady, daemon.SdNotifyWatchdog)
	case ready == nil && !n.ready:
		n.ready = true
		n.send("serving", daemon.SdNotifyReady, daemon.SdNotifyWatchdog)
	case ready == nil:
		n.send("serving", daemon.SdNotifyWatchdog)
	case n.ready:
		n.send("not serving: "+ready.Error(), daemon.SdNotifyWatchdog)
	default:
		n.send("waiting: "+ready.Error(), fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", startupExtension.Microseconds()), daemon.SdNotifyWatchdog)
	}
}

// send says the status, and in the log too if it is another than before: what comes before a watchdog's signal must be found there.
func (n *notifier) send(status string, states ...string) {
	status = strings.ReplaceAll(status, "\n", "; ")
	if err := n.notify(strings.Join(append(states, "STATUS="+status), "\n")); err != nil {
		status += " (the service manager was not notified: " + err.Error() + ")"
	}
	if status != n.lastStatus {
		n.lastStatus = status
		n.log(status)
	}
}

// extendStartWhileRestoring keeps the service manager from ending a long restore, until the result is called.
func extendStartWhileRestoring(cfg broker.Config) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		state := fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d\nSTATUS=restoring; the log shows the progress", startupExtension.Microseconds())
		for cfg.Restore.URL != "" && wait.For(ctx, heartbeatInterval) {
			_, _ = daemon.SdNotify(false, state) // At worst the broker is restarted, and resumes.
		}
	}()
	return cancel
}
