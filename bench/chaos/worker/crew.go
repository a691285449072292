package worker

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/bench/supervisor"
)

// Crew is a set of client processes and what they report. Its methods may be called from any goroutine, but not from the function
// that takes the reports.
type Crew struct {
	command []string
	on      func(Report)
	read    *os.File
	write   *os.File
	done    chan struct{} // closed when nothing is read any more

	mu      sync.Mutex
	clients map[int]*Client // guarded by mu; by number, those that are not gone
	next    int             // guarded by mu
	err     error           // guarded by mu; why reading ended
}

// NewCrew returns a crew without clients, which are started by a command that calls Main. on is told of every report, in order, by
// one goroutine; while it does not return, clients wait. Close ends it.
func NewCrew(command []string, on func(Report)) (*Crew, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("reports of clients: %w", err)
	}
	c := &Crew{command: command, on: on, read: r, write: w, done: make(chan struct{}), clients: map[int]*Client{}}
	go func() { defer close(c.done); c.listen() }()
	return c, nil
}

// listen reads reports until the pipe is closed.
func (c *Crew) listen() {
	lines := bufio.NewScanner(c.read)
	lines.Buffer(make([]byte, lineLimit), lineLimit)
	var err error
	for err == nil && lines.Scan() {
		var r Report
		if err = json.Unmarshal(lines.Bytes(), &r); err != nil {
			err = fmt.Errorf("a client reports %q: %w", lines.Text(), err)
			break
		}
		c.on(r)
		if r.What == Gone {
			c.mu.Lock()
			cl := c.clients[r.Client]
			delete(c.clients, r.Client)
			c.mu.Unlock()
			close(cl.gone)
		}
	}
	c.mu.Lock()
	c.err = errors.Join(err, lines.Err())
	c.mu.Unlock()
	_ = c.read.Close() // writers fail from now on instead of waiting
}

// Client is one process. Kill and Leave return only when all its reports have been taken.
type Client struct {
	*supervisor.Process
	number int
	gone   chan struct{} // closed when its last report was taken
}

// Number is what the client's reports say in Report.Client.
func (cl *Client) Number() int { return cl.number }

// Start starts a client, which begins with its task at once.
func (c *Crew) Start(t Task) (*Client, error) {
	cl, err := c.spawn()
	if err != nil {
		return nil, err
	}
	t.Number = cl.number
	if err := json.NewEncoder(cl.Stdin).Encode(t); err != nil {
		return nil, errors.Join(fmt.Errorf("client %d: task: %w", t.Number, err), cl.Kill())
	}
	return cl, nil
}

// spawn holds the lock while the process starts, so that listen finds the client even if it exits at once.
func (c *Crew) spawn() (*Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.next++
	cl := &Client{number: c.next, gone: make(chan struct{})}
	process, err := supervisor.Start(supervisor.Spec{
		Command: c.command, ExtraFiles: []*os.File{c.write}, Exited: func(err error) { c.reportExit(cl, err) },
	})
	if err != nil {
		return nil, fmt.Errorf("client %d: %w", cl.number, err)
	}
	cl.Process, c.clients[cl.number] = process, cl
	return cl, nil
}

// reportExit writes Gone behind the client's own reports, and waits until it has been taken or nobody listens.
func (c *Crew) reportExit(cl *Client, err error) {
	r := Report{Client: cl.number, What: Gone}
	if err != nil {
		r.Text = err.Error()
	}
	if report(c.write, r) == nil {
		select {
		case <-cl.gone:
		case <-c.done:
		}
	}
}

// Close kills all clients and returns why reports could not be read, if they could not.
func (c *Crew) Close() error {
	c.mu.Lock()
	left := slices.Collect(maps.Values(c.clients))
	c.mu.Unlock()
	var errs []error
	for _, cl := range left {
		errs = append(errs, cl.Kill())
	}
	errs = append(errs, c.write.Close())
	<-c.done
	c.mu.Lock()
	defer c.mu.Unlock()
	return errors.Join(append(errs, c.err)...)
}
