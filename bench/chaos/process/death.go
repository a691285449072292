package process

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// death is the end of a broker's process by itself, as it is expected.
type death struct {
	c      *localcluster.Cluster
	broker localcluster.Broker
	log    int64     // size of its log before
	at     time.Time // when the process was gone
	within time.Duration
}

func expectDeath(c *localcluster.Cluster, id int, within time.Duration) (*death, error) {
	b, err := c.Broker(id)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(c.Log(id))
	if err != nil {
		return nil, fmt.Errorf("broker %d: %w", id, err)
	}
	return &death{c: c, broker: b, log: info.Size(), within: within}, nil
}

// await waits until the process is gone.
func (d *death) await(ctx context.Context, point string) error {
	return fault.Poll(ctx, hitLimit, hitPoll, func(context.Context) error {
		b, err := d.c.Broker(d.broker.ID)
		if err == nil && b.PID == d.broker.PID {
			return fmt.Errorf("broker %d (pid %d) lives: %s was not passed, or did not end it", b.ID, b.PID, point)
		}
		d.at = time.Now()
		return fault.Final(err)
	})
}

var logTime = regexp.MustCompile(`^time=(\S+)`)

// prove returns an error unless the process ended by itself, with a code, soon after its log named the cause.
func (d *death) prove(ctx context.Context, cause string) error {
	var state *os.ProcessState
	err := fault.Poll(ctx, d.within, hitPoll, func(context.Context) (err error) {
		state, err = d.c.Exit(d.broker.ID, d.broker.PID)
		return err
	})
	if err != nil {
		return err
	}
	if !state.Exited() || state.ExitCode() == 0 {
		return fmt.Errorf("broker %d (pid %d) ended with %v, not by itself with a code", d.broker.ID, d.broker.PID, state)
	}
	said, named, err := d.said(cause)
	switch {
	case err != nil:
		return err
	case !named:
		return fmt.Errorf("broker %d ended with %v, but its log does not name %q: see %s", d.broker.ID, state, cause, d.c.Log(d.broker.ID))
	case !said.IsZero() && d.at.Sub(said) > d.within:
		return fmt.Errorf("broker %d lived for %v after %q, at most %v are allowed", d.broker.ID, d.at.Sub(said), cause, d.within)
	}
	return nil
}

// said returns when the log first named the cause; the time is zero if that was in the crash report, which tells none.
func (d *death) said(cause string) (at time.Time, named bool, err error) {
	text, err := os.ReadFile(d.c.Log(d.broker.ID))
	if err != nil {
		return at, false, fmt.Errorf("broker %d: %w", d.broker.ID, err)
	}
	for line := range strings.Lines(string(text[min(d.log, int64(len(text))):])) {
		if !strings.Contains(line, cause) {
			continue
		}
		if m := logTime.FindStringSubmatch(line); m != nil {
			if at, err = time.Parse(time.RFC3339Nano, m[1]); err != nil {
				return at, true, fmt.Errorf("broker %d: %w", d.broker.ID, err)
			}
		}
		return at, true, nil
	}
	return at, false, nil
}
