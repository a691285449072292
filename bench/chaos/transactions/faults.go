package transactions

import (
	"context"
	"fmt"
	"syscall"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/worker"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// Pace is the number of ordinary messages a second, which leaves the processors to the transactions.
const Pace = 40

// aroundTimeout makes some faults end before worker.TransactionTimeout, and others after it.
var aroundTimeout = fault.Span{Low: worker.TransactionTimeout / 6, High: 2 * worker.TransactionTimeout}

// Scenarios are the scenarios that harm the workload's clients.
var Scenarios = []fault.Scenario{
	scenario("kill-clients", "clients_killed", func(w *Workload) fault.Fault { return &killClients{w: w} },
		"transactional clients are killed (SIGKILL), and replaced before or after their transactions time out"),
	scenario("stop-clients", "clients_stopped", func(w *Workload) fault.Fault { return &stopClients{w: w} },
		"transactional clients are paused (SIGSTOP), and some resume to find that a successor has taken over"),
	scenario("late-requests", requestsDelayed, func(w *Workload) fault.Fault { return &delayRequests{w: w} },
		"transactional Kafka requests arrive up to 1.5 s late, after their clients have repeated them and moved on"),
}

func scenario(name, counter string, newFault func(*Workload) fault.Fault, doc string) fault.Scenario {
	name = "transactions-" + name
	return fault.Scenario{
		Name: name, Matrix: "40", Fault: fault.Kind{Name: name, New: func(s *fault.Stage) fault.Fault { return newFault(Of(s)) }},
		Target: fault.Nobody, Steady: true, Wait: fault.Seconds(2, 4), Hold: aroundTimeout, Pace: Pace, Transactions: true,
		Must: []fault.Evidence{fault.Some("transactions_" + counter)}, Doc: doc,
	}
}

// victims draws half of the roles.
func (w *Workload) victims() (victims []*role) {
	for _, i := range w.random.Perm(len(w.roles))[:len(w.roles)/2] {
		victims = append(victims, w.roles[i])
	}
	return victims
}

type killClients struct {
	w       *Workload
	victims []*role
}

func (k *killClients) Inject(context.Context, *localcluster.Cluster, []int) error {
	k.victims = k.w.victims()
	return fault.Each(k.victims, func(r *role) error { return r.process.Kill() })
}

// Prove only counts, because Inject has waited for the end of each process.
func (k *killClients) Prove(context.Context, *localcluster.Cluster, []int) error {
	k.w.tally.Count("clients_killed", int64(len(k.victims)))
	return nil
}

func (k *killClients) Recover(context.Context, *localcluster.Cluster, []int) error {
	return fault.Each(k.victims, k.w.start)
}

type stopClients struct {
	w                 *Workload
	stopped, replaced []*worker.Client
}

func (s *stopClients) Inject(context.Context, *localcluster.Cluster, []int) error {
	s.stopped, s.replaced = nil, nil
	for i, r := range s.w.victims() {
		if err := r.process.Signal(syscall.SIGSTOP); err != nil {
			return err
		}
		s.stopped = append(s.stopped, r.process)
		if i%2 == 0 {
			s.replaced = append(s.replaced, r.process)
			if err := s.w.start(r); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *stopClients) Prove(ctx context.Context, _ *localcluster.Cluster, _ []int) error {
	s.w.tally.Count("clients_stopped", int64(len(s.stopped)))
	return fault.Each(s.stopped, func(c *worker.Client) error {
		return fault.Await(ctx, func() error {
			stopped, err := fault.Stopped(c.PID())
			if err == nil && !stopped {
				return fmt.Errorf("client %d still runs after SIGSTOP", c.Number())
			}
			return fault.Final(err)
		})
	})
}

// Recover lets each replaced client try to finish its transaction before it leaves.
func (s *stopClients) Recover(ctx context.Context, _ *localcluster.Cluster, _ []int) error {
	if err := fault.Each(s.stopped, func(c *worker.Client) error { return c.Signal(syscall.SIGCONT) }); err != nil {
		return err
	}
	return fault.Each(s.replaced, func(c *worker.Client) error { return c.Leave(ctx) })
}

// minDelayed prolongs the fault, because only some of the late requests meet an open transaction.
const minDelayed = 60

// delayRequests replaces the Kafka clients with ones whose connections hold requests back.
type delayRequests struct {
	w      *Workload
	before int64
}

func (d *delayRequests) delayed() int64 { return d.w.tally.Counted()[requestsDelayed] }

func (d *delayRequests) replace(ctx context.Context, delay bool) error {
	return fault.Each(d.w.roles, func(r *role) error {
		if r.task.Kafka == nil {
			return nil
		}
		if err := r.process.Leave(ctx); err != nil {
			return err
		}
		r.task.Delay = delay
		return d.w.start(r)
	})
}

func (d *delayRequests) Inject(ctx context.Context, _ *localcluster.Cluster, _ []int) error {
	d.before = d.delayed()
	return d.replace(ctx, true)
}

func (d *delayRequests) Prove(ctx context.Context, _ *localcluster.Cluster, _ []int) error {
	return fault.Await(ctx, func() error {
		if n := d.delayed() - d.before; n < minDelayed {
			return fmt.Errorf("only %d requests were delayed", n)
		}
		return nil
	})
}

func (d *delayRequests) Recover(ctx context.Context, _ *localcluster.Cluster, _ []int) error {
	return d.replace(ctx, false)
}
