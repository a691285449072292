package fault

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/trunkline/trunkline/bench/cgroup"
	"github.com/trunkline/trunkline/bench/observe"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const (
	// RecoverLimit is how long it may take until brokers are back, have caught up and everything acknowledges again.
	RecoverLimit = 60 * time.Second
	// DieWithin is how long a broker may live after a failure with which it must not go on, times Stage.Slack.
	DieWithin = time.Second

	stopLimit   = 5 * time.Second  // until every thread of a stopped process stands
	refuseLimit = 20 * time.Second // until a broker has seen that it must not start
)

// Processes are what SIGKILL and power cuts need of those that they hit: brokers of a cluster, or of a driver's system.
type Processes interface {
	Kill(ctx context.Context, id int) error
	Pause(id int) error
	Broker(id int) (localcluster.Broker, error) // its ID and PID
}

// KillAll ends the victims with SIGKILL, all at the same time.
func KillAll(ctx context.Context, c Processes, victims []int) error {
	return Each(victims, func(id int) error { return c.Kill(ctx, id) })
}

// AllGone returns an error if a victim's process is there.
func AllGone(c Processes, victims []int) error {
	for _, id := range victims {
		b, err := c.Broker(id)
		if err == nil && b.PID != 0 {
			err = fmt.Errorf("broker %d (pid %d) runs after SIGKILL", id, b.PID)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Spawn starts the victims and does not wait for them.
func Spawn(c *localcluster.Cluster, victims []int) error {
	for _, id := range victims {
		if err := c.Spawn(id); err != nil {
			return err
		}
	}
	return nil
}

// Data is where a cluster in dir keeps the data of a broker.
func Data(dir string, id int) string {
	return filepath.Join(dir, "broker-"+strconv.Itoa(id), "data")
}

// Stopped reports whether no thread of a process runs: each is stopped, or waits in the kernel and stops when it leaves it.
func Stopped(pid int) (bool, error) {
	tasks, err := filepath.Glob(filepath.Join("/proc", strconv.Itoa(pid), "task/*/stat"))
	if err != nil {
		return false, err
	}
	if len(tasks) == 0 {
		return false, fmt.Errorf("pid %d has ended", pid)
	}
	for _, path := range tasks {
		text, err := os.ReadFile(path)
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
			continue // the thread ended
		}
		if err != nil {
			return false, err
		}
		switch threadState(text) {
		case 'T', 't', 'D', 'Z', 'X':
		default:
			return false, nil
		}
	}
	return true, nil
}

// Freeze stops a broker and waits until none of its threads runs.
func Freeze(ctx context.Context, c Processes, id int) error {
	b, err := c.Broker(id)
	if err != nil {
		return err
	}
	if err := c.Pause(id); err != nil {
		return err
	}
	return Poll(ctx, stopLimit, time.Millisecond, func(context.Context) error {
		ok, err := Stopped(b.PID)
		if err == nil && !ok {
			return fmt.Errorf("broker %d (pid %d) still runs after SIGSTOP", id, b.PID)
		}
		return Final(err)
	})
}

// threadState returns the state in a stat file of /proc. The field before it is a name in parentheses that may hold anything.
func threadState(stat []byte) byte {
	_, rest, _ := bytes.Cut(stat[max(0, bytes.LastIndexByte(stat, ')')):], []byte(" "))
	if len(rest) == 0 {
		return 0
	}
	return rest[0]
}

// RefusedStart starts a broker that must not come up and returns what it logged.
func RefusedStart(ctx context.Context, c *localcluster.Cluster, id int) (string, error) {
	before, err := os.Stat(c.Log(id))
	if err != nil {
		return "", err
	}
	if err := c.Spawn(id); err != nil && !errors.Is(err, localcluster.ErrEndedAtOnce) {
		return "", err
	}
	if Within(ctx, refuseLimit, func(context.Context) error { return AllGone(c, []int{id}) }) != nil {
		return "", fmt.Errorf("broker %d runs after %v, and should have refused to start: see %s", id, refuseLimit, c.Log(id))
	}
	text, err := os.ReadFile(c.Log(id))
	if err != nil {
		return "", err
	}
	return string(text[min(before.Size(), int64(len(text))):]), nil
}

// FirstIDs returns those of a cluster that begins with n brokers.
func FirstIDs(n int) []int {
	ids := make([]int, n)
	for i := range ids {
		ids[i] = i + 1
	}
	return ids
}

// IDs returns those of brokers.
func IDs(brokers []localcluster.Broker) (ids []int) {
	for _, b := range brokers {
		ids = append(ids, b.ID)
	}
	return ids
}

// Without returns the brokers that are not among some.
func Without(ids []int, some ...int) []int {
	return slices.DeleteFunc(slices.Clone(ids), func(id int) bool { return slices.Contains(some, id) })
}

// Ready waits until brokers say that they are ready.
func Ready(ctx context.Context, c *localcluster.Cluster, ids []int) error {
	return Each(ids, func(id int) error { return c.WaitReady(ctx, id) })
}

// Metrics returns the sums of metrics over brokers, all of which run.
func Metrics(ctx context.Context, c *localcluster.Cluster, ids []int, names ...string) (map[string]float64, error) {
	sums := map[string]float64{}
	for _, id := range ids {
		b, err := c.Broker(id)
		if err != nil {
			return nil, err
		}
		values, err := observe.Scrape(ctx, b.Admin, names...)
		if err != nil {
			return nil, fmt.Errorf("broker %d: %w", id, err)
		}
		for name, n := range values {
			sums[name] += n
		}
	}
	return sums, nil
}

// NewGroup makes a control group for processes of this run.
func NewGroup(controller string) (*cgroup.Group, error) {
	return cgroup.Make(controller, fmt.Sprintf("%s%d-%x", Prefix, os.Getpid(), rand.Uint32()))
}

// KeepLog keeps the log of a broker that is about to be removed.
func KeepLog(c *localcluster.Cluster, id int) error {
	return os.Rename(c.Log(id), filepath.Join(c.Dir(), fmt.Sprintf("left-%d.log", id)))
}

// LeftLogs returns the logs of the brokers that were removed from the cluster in dir.
func LeftLogs(dir string) ([]string, error) { return filepath.Glob(filepath.Join(dir, "left-*.log")) }
