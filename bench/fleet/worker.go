package fleet

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/drivers"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	retryMin = 100 * time.Millisecond // an application's pause after the library gave up to connect; doubles
	retryMax = time.Second
	leaving  = 3 * time.Second // for clients to close
)

// process is a client process.
type process struct {
	task    Task
	apps    driver.Applications
	clients []driver.Application // nil: has not come

	mu  sync.Mutex // one Report at a time
	out *gob.Encoder

	connected         atomic.Int64
	published, failed atomic.Int64
	waiting           atomic.Int64
	wires             driver.Wires

	records [][]Record // by client, each written by one goroutine until lanes are done
	lanes   sync.WaitGroup
	stop    context.CancelFunc // ends publishing

	flows   []flow // by client, in MQTT scenarios
	traffic *Traffic
	foreign atomic.Int64
}

// Main is a client process: it reads its Task and then Orders from in until that ends, and reports to out.
func Main(ctx context.Context, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p := &process{out: gob.NewEncoder(out)}
	orders := gob.NewDecoder(in)
	if err := orders.Decode(&p.task); err != nil {
		return fmt.Errorf("task: %w", err)
	}
	if p.task.Driver != "" {
		found, err := drivers.Parse(p.task.Driver)
		if err != nil {
			return err
		}
		var ok bool
		if p.apps, ok = found[0].Driver.(driver.Applications); !ok {
			return fmt.Errorf("%s makes no fleet", p.task.Driver)
		}
		p.clients = make([]driver.Application, p.task.Count)
	}
	go wait.Every(ctx, time.Second, p.tell)
	for {
		var o Order
		if err := orders.Decode(&o); errors.Is(err, io.EOF) {
			return p.leave()
		} else if err != nil {
			return fmt.Errorf("order: %w", err)
		}
		r := p.obey(ctx, o)
		r.Made, r.Failed, r.Ended = int(p.wires.Made.Load()), int(p.wires.Failed.Load()), int(p.wires.Ended.Load())
		if err := p.say(r); err != nil {
			return err
		}
	}
}

func (p *process) obey(ctx context.Context, o Order) Report {
	switch {
	case o.Connect != nil:
		return Report{Arrivals: p.connect(ctx, o.Connect)}
	case o.Publish != nil:
		p.publish(ctx, o.Publish)
		return Report{}
	case o.Join != nil:
		return Report{Arrivals: p.join(ctx, o.Join)}
	case o.Traffic != nil:
		p.startTraffic(ctx, o.Traffic)
		return Report{}
	case o.Probe:
		for f := range p.publishing {
			p.emit(f)
		}
		return Report{}
	case o.Drain > 0:
		return p.drain(ctx, o.Drain)
	default:
		p.stop()
		p.lanes.Wait()
		return Report{Published: p.records}
	}
}

func (p *process) say(r Report) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.Encode(r)
}

// tell reports the progress of the process.
func (p *process) tell() {
	live := Live{Connected: int(p.connected.Load()), Published: p.published.Load(), Failed: p.failed.Load(), Waiting: p.waiting.Load()}
	_ = p.say(Report{Live: &live}) // fails only when the parent is gone, which ends Main
}

// connect lets every client of the process begin at its time.
func (p *process) connect(ctx context.Context, o *Connect) []Arrival {
	arrivals := make([]Arrival, p.task.Count)
	var wg sync.WaitGroup
	for i := range arrivals {
		begin := o.At.Add(o.Over * time.Duration(p.task.First+i) / time.Duration(p.task.Of))
		wg.Go(func() {
			if sleepUntil(ctx, begin) {
				arrivals[i] = p.arrive(ctx, i, o)
			}
		})
	}
	wg.Wait()
	return arrivals
}

// arrive connects one client. What the library gives up is tried again, as an application would.
func (p *process) arrive(ctx context.Context, i int, o *Connect) Arrival {
	begin := time.Now()
	ctx, cancel := context.WithTimeout(ctx, o.Deadline)
	defer cancel()
	var a Arrival
	for pause := retryMin; ; pause = min(2*pause, retryMax) {
		c, err := p.try(ctx, o.Topic)
		if err == nil {
			p.clients[i] = c
			p.connected.Add(1)
			a.Came, a.After = true, time.Since(begin)
			return a
		}
		a.Err = err.Error()
		if ctx.Err() != nil {
			return a
		}
		a.Failed++
		if !sleepUntil(ctx, time.Now().Add(pause/2+rand.N(pause/2))) {
			return a
		}
	}
}

func (p *process) try(ctx context.Context, topic string) (driver.Application, error) {
	c, err := p.apps.Application(ctx, p.task.Access, &p.wires)
	if err != nil || topic == "" {
		return c, err
	}
	if err := c.Prepare(ctx, topic); err != nil {
		bye, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaving)
		defer cancel()
		return nil, errors.Join(err, c.Close(bye))
	}
	return c, nil
}

// leave closes all clients.
func (p *process) leave() error {
	ctx, cancel := context.WithTimeout(context.Background(), leaving)
	defer cancel()
	var wg sync.WaitGroup
	for _, c := range p.clients {
		if c != nil {
			wg.Go(func() { _ = c.Close(ctx) }) // what was asked of it is reported
		}
	}
	wg.Wait()
	return nil
}

// sleepUntil reports whether ctx did not end before.
func sleepUntil(ctx context.Context, at time.Time) bool { return wait.For(ctx, time.Until(at)) }
