package localcluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/trunkline/trunkline/internal/background"
	"github.com/trunkline/trunkline/internal/readiness"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
)

// ErrEndedAtOnce says that a broker's process was gone before it could be looked at.
var ErrEndedAtOnce = errors.New("ended at once")

// launch starts brokers and notes their processes, so that nobody starts them twice. Those that started go on if another one does not. The
// lock file is held.
func (c *Cluster) launch(ids ...int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.load(); err != nil {
		return err
	}
	var errs []error
	for i := range c.state.Brokers {
		b := &c.state.Brokers[i]
		if !slices.Contains(ids, b.ID) {
			continue
		}
		if alive(b.PID, b.StartTime) {
			errs = append(errs, fmt.Errorf("broker %d runs already (pid %d)", b.ID, b.PID))
			continue
		}
		pid, start, err := c.spawn(b.ID)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		b.PID, b.StartTime = pid, start
	}
	return errors.Join(append(errs, c.save())...)
}

// spawn starts broker id in a session of its own, so that it outlives this process, unless it is tied to it, and does not
// get the terminal's signals. Its log is appended to broker-N/log. c.mu is held.
func (c *Cluster) spawn(id int) (pid int, startTime uint64, err error) {
	dir := c.brokerDir(id)
	log, err := os.OpenFile(filepath.Join(dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, 0, fmt.Errorf("broker %d: %w", id, err)
	}
	defer func() { _ = log.Close() }() // the child has its own descriptor

	at := c.state.place(id)
	argv := append(slices.Clone(at.Enter), cmp.Or(at.Binary, c.state.Binary), "--config", filepath.Join(dir, "trunkline.yaml"))
	cmd := exec.Command(argv[0], argv[1:]...) //nolint:noctx // ended by signals
	cmd.Dir = dir
	cmd.Env = append(brokerEnv(os.Environ(), c.processors()), at.Env...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if c.tied {
		cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	}
	closeOnExec()
	reap := func() { // callers read the state of the process from /proc
		_ = cmd.Wait() // Exit tells how it ended
		c.ended(cmd)
	}
	if err := background.Process(cmd, reap); err != nil {
		return 0, 0, fmt.Errorf("broker %d: start %s: %w", id, argv[0], err)
	}

	_, start, err := procState(cmd.Process.Pid)
	if err != nil {
		return 0, 0, fmt.Errorf("broker %d %w: %s", id, ErrEndedAtOnce, c.lastLine(id))
	}
	return cmd.Process.Pid, start, nil
}

// closeOnExec keeps from brokers what this process inherited: they outlive it, and whoever waits for the end of a pipe or for a lock, as of
// `flock FILE trunkline local up`, would wait for them.
func closeOnExec() {
	inherited, _ := os.ReadDir("/proc/self/fd") // without it brokers keep them
	for _, f := range inherited {
		if fd, err := strconv.Atoi(f.Name()); err == nil && fd > syscall.Stderr {
			syscall.CloseOnExec(fd)
		}
	}
}

// processors returns the GOMAXPROCS of each broker, or 0 for Go's default. With more than its share, a broker wakes threads for
// work that another broker's threads then wait to begin. See docs/install.md#processors-and-memory. c.mu is held.
func (c *Cluster) processors() int {
	if c.allProcessors {
		return 0
	}
	return max(1, runtime.NumCPU()/max(len(c.state.Brokers), 1))
}

// brokerEnv drops keys of the environment that would override the broker's file, and says how many processors it has, unless the
// environment does.
func brokerEnv(environ []string, processors int) []string {
	var out []string
	if processors > 0 {
		out = append(out, fmt.Sprintf("GOMAXPROCS=%d", processors)) // of two with the same key the last one counts
	}
	return append(out, xslices.Filter(environ, func(kv string) bool { return !strings.HasPrefix(kv, "TRUNKLINE_") })...)
}

// WaitReady waits until broker id says that it is ready to serve, or that it is a standby.
func (c *Cluster) WaitReady(ctx context.Context, id int) error {
	b, err := c.Broker(id)
	if err != nil {
		return err
	}
	for {
		last := ready(ctx, b.Admin)
		if last == nil || readiness.IsStandby(last) {
			return c.tried()
		}
		if now, err := c.Broker(id); err == nil && now.PID == 0 {
			return fmt.Errorf("broker %d ended while starting: %s", id, c.lastLine(id))
		}
		if !wait.For(ctx, 20*time.Millisecond) {
			return fmt.Errorf("broker %d is not ready (%w): %w; last log line: %s", id, last, ctx.Err(), c.lastLine(id))
		}
	}
}

func ready(ctx context.Context, admin string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+admin+"/readyz", nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(strings.TrimSpace(string(body)))
	}
	return nil
}

// lastLine returns the last line of a broker's log, for error messages.
func (c *Cluster) lastLine(id int) string {
	text, err := os.ReadFile(filepath.Join(c.brokerDir(id), "log"))
	if err != nil {
		return err.Error()
	}
	text = bytes.TrimSpace(text)
	return string(text[bytes.LastIndexByte(text, '\n')+1:])
}

// Log returns the path of a broker's log.
func (c *Cluster) Log(id int) string { return filepath.Join(c.brokerDir(id), "log") }

func (c *Cluster) brokerDir(id int) string {
	return filepath.Join(c.dir, "broker-"+strconv.Itoa(id))
}

// alive reports whether the process with that pid and start time runs. A zombie does not, once its last thread is gone: until
// then it holds its files and locks.
func alive(pid int, startTime uint64) bool {
	if pid == 0 {
		return false
	}
	st, start, err := procState(pid)
	if err != nil || start != startTime {
		return false
	}
	if st == 'Z' || st == 'X' {
		threads, err := os.ReadDir(filepath.Join("/proc", strconv.Itoa(pid), "task"))
		return err == nil && len(threads) > 1
	}
	return true
}

// procState reads state and start time (field 22) from /proc/PID/stat. The second field is a name in
// parentheses that may itself hold spaces and parentheses.
func procState(pid int) (state byte, start uint64, err error) {
	text, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
	if err != nil {
		return 0, 0, err
	}
	fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
	const stateField, startField = 0, 19 // counted after the name
	if len(fields) <= startField {
		return 0, 0, fmt.Errorf("/proc/%d/stat has %d fields after the name", pid, len(fields))
	}
	start, err = strconv.ParseUint(fields[startField], 10, 64)
	return fields[stateField][0], start, err
}
