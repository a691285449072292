package fault

import (
	"context"
	"errors"
	"sync"

	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/protocol"
)

// Errand is what a fault has going from Inject to Recover: clients of its own, and goroutines. What an injection leaves of them that was
// interrupted is ended by Stage.Cleanup.
type Errand struct {
	*Tally
	Cluster *localcluster.Cluster
	Client  *client.Client // from Begin to End

	more []*client.Client
	stop context.CancelFunc
	acts sync.WaitGroup
}

// Errand returns one that has not begun.
func (s *Stage) Errand(name string) *Errand {
	e := &Errand{Tally: s.Tally(name), stop: func() {}}
	s.Defer(func(bool) error {
		ctx, cancel := context.WithCancel(context.Background())
		cancel() // there is nobody to wait for
		return e.End(ctx)
	})
	return e
}

// Begin connects Client, and returns the context for the goroutines, which Still and End end.
func (e *Errand) Begin(ctx context.Context, c *localcluster.Cluster) (acting context.Context, err error) {
	e.Cluster = c
	acting, e.stop = context.WithCancel(ctx)
	e.Client, err = testbed.Connect(ctx, c.Context(), Prefix+e.Name)
	return acting, err
}

// Admin is that of Client.
func (e *Errand) Admin() *client.Admin { return e.Client.Admin() }

// Restate makes a broker active, drained or leaving.
func (e *Errand) Restate(ctx context.Context, id int, state protocol.BrokerState) error {
	return e.Admin().SetBrokerState(ctx, protocol.BrokerID(id), state)
}

// Connect returns one more client, which HangUp and End close.
func (e *Errand) Connect(ctx context.Context) (*client.Client, error) {
	c, err := testbed.Connect(ctx, e.Cluster.Context(), Prefix+e.Name)
	if err == nil {
		e.more = append(e.more, c)
	}
	return c, err
}

// Go starts a goroutine, which must end with the context of Begin or with its client.
func (e *Errand) Go(do func()) { e.acts.Go(do) }

// Still ends the goroutines.
func (e *Errand) Still() {
	e.stop()
	e.acts.Wait()
}

// HangUp closes the clients of Connect.
func (e *Errand) HangUp(ctx context.Context) (err error) {
	for _, c := range e.more {
		err = errors.Join(err, c.Close(ctx))
	}
	e.more = nil
	return err
}

// End ends everything. Clients go before the goroutines are waited for, which may wait for room in them.
func (e *Errand) End(ctx context.Context) error {
	e.stop()
	err := e.HangUp(ctx)
	if e.Client != nil {
		err = errors.Join(err, e.Client.Close(ctx))
	}
	e.acts.Wait()
	e.Client = nil
	return err
}
