package fleet

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/trunkline/trunkline/internal/background"
	"github.com/trunkline/trunkline/internal/xslices"
)

// answerLimit is how much longer than asked a client process may take to answer.
const answerLimit = 30 * time.Second

// supervisor runs the client processes of one run. Its methods are called by one goroutine; live by any.
type supervisor struct {
	workers []*worker
}

// worker is one client process as its parent sees it.
type worker struct {
	cmd     *exec.Cmd
	stdin   io.WriteCloser
	orders  *gob.Encoder
	answers chan Report   // of orders; closed when the process says nothing more
	gone    chan struct{} // closed when the process was reaped

	mu  sync.Mutex
	now Live // guarded by mu
}

// hire starts processes for so many clients. command runs Main.
func hire(ctx context.Context, command []string, clients, processes int, t Task) (*supervisor, error) {
	c := &supervisor{}
	for i := range processes {
		t.First, t.Of = clients*i/processes, clients
		t.Count = clients*(i+1)/processes - t.First
		w, err := start(command, t)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("client process %d: %w", i+1, err), c.dismiss(ctx))
		}
		c.workers = append(c.workers, w)
	}
	return c, nil
}

func start(command []string, t Task) (*worker, error) {
	w := &worker{answers: make(chan Report, 1), gone: make(chan struct{})}
	w.cmd = exec.Command(command[0], command[1:]...) //nolint:noctx // ended by dismiss
	w.cmd.Stderr = os.Stderr
	// The terminal's Ctrl-C goes to the parent alone, which ends them; if it cannot, the kernel does.
	w.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	var err error
	if w.stdin, err = w.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	stdout, err := w.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	err = background.Process(w.cmd, func() {
		w.listen(gob.NewDecoder(stdout)) // Wait closes the pipe
		_ = w.cmd.Wait()                 // the end of its answers says enough
		close(w.gone)
	})
	if err != nil {
		return nil, err
	}
	w.orders = gob.NewEncoder(w.stdin)
	return w, w.orders.Encode(t)
}

func (w *worker) listen(reports *gob.Decoder) {
	defer close(w.answers)
	for {
		var r Report
		if reports.Decode(&r) != nil {
			return
		}
		if r.Live == nil {
			w.answers <- r
			continue
		}
		w.mu.Lock()
		w.now = *r.Live
		w.mu.Unlock()
	}
}

// all gives an order to all processes and returns their answers, in order, each of which may take so long.
func (c *supervisor) all(ctx context.Context, o Order, limit time.Duration) ([]Report, error) {
	ctx, cancel := context.WithTimeout(ctx, limit+answerLimit)
	defer cancel()
	for i, w := range c.workers {
		if err := w.orders.Encode(o); err != nil {
			return nil, fmt.Errorf("client process %d: %w", i+1, err)
		}
	}
	reports := make([]Report, len(c.workers))
	for i, w := range c.workers {
		select {
		case r, ok := <-w.answers:
			if !ok {
				return nil, fmt.Errorf("client process %d ended: was it short of memory?", i+1)
			}
			reports[i] = r
		case <-ctx.Done():
			return nil, fmt.Errorf("client process %d does not answer: %w", i+1, ctx.Err())
		}
	}
	return reports, nil
}

// live sums up how it goes.
func (c *supervisor) live() Live {
	var sum Live
	for _, w := range c.workers {
		w.mu.Lock()
		sum.Connected += w.now.Connected
		sum.Published += w.now.Published
		sum.Failed += w.now.Failed
		sum.Waiting += w.now.Waiting
		w.mu.Unlock()
	}
	return sum
}

// pids are those of the processes.
func (c *supervisor) pids() []int {
	return xslices.Map(c.workers, func(w *worker) int { return w.cmd.Process.Pid })
}

// dismiss lets the clients close, and kills processes that take too long or outlast ctx. It may be called again.
func (c *supervisor) dismiss(ctx context.Context) error {
	for _, w := range c.workers {
		_ = w.stdin.Close() // ends it
	}
	ctx, cancel := context.WithTimeout(ctx, leaving+time.Second)
	defer cancel()
	var errs []error
	for _, w := range c.workers {
		select {
		case <-w.gone:
			continue
		case <-ctx.Done():
		}
		if err := w.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
			errs = append(errs, err)
		}
		<-w.gone
	}
	c.workers = nil
	return errors.Join(errs...)
}
