// Package fault is what scenarios and the run that carries them out know of each other. A Scenario says which Kind of fault hits whom, and what
// must be seen of it. A Kind makes a Fault, which sees the run as a Stage. The rest is what several kinds need: ways to wait, to count, and
// to kill, stop and ask brokers.
package fault

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline/trunkline/internal/localcluster"
)

// Fault is one way to harm brokers or clients. One goroutine calls Inject, Prove and Recover in this order, any number of times. The three
// get the same context, which ends after Recover, or after the first error.
type Fault interface {
	// Inject harms the victims, which run, all at the same time.
	Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error
	// Prove returns an error if the fault had not the effect that it is named after.
	Prove(ctx context.Context, c *localcluster.Cluster, victims []int) error
	// Recover takes the harm back and starts the victims. It does not wait until they are ready.
	Recover(ctx context.Context, c *localcluster.Cluster, victims []int) error
}

// Kind is what is known of a fault before it is made. Scenarios of a run whose kinds have the same name share one fault.
type Kind struct {
	Name    string
	New     func(*Stage) Fault // holds nothing yet that must be given back: see Stage.Prepare
	Traits  Trait
	Config  map[string]string // keys of the brokers' configuration that it needs
	Excuses string            // a regular expression: what brokers may log of damage that it did
}

// Trait is what decides beside which other faults one can run.
type Trait uint

// The traits. What is prepared is there for the brokers that a cluster begins with; one that joins has none of it.
const (
	Disks        Trait = 1 << iota // each broker has a disk of its own
	Namespaces                     // each broker has a network of its own
	Proxies                        // stand before each broker
	Members                        // brokers join and leave
	LosesDisk                      // for good, and with it each partition that has no replica elsewhere
	NeedsCopies                    // it hits all replicas of a broker, which can heal only if each has a copy elsewhere
	LosesRecords                   // it loses acknowledged records by design, so it runs alone, once, and judges the outcome itself
	Fallback                       // it moves the clients to TCP, which would keep the other faults of a mix from testing QUIC
	QUICOnly                       // it cannot be injected if the clients use TCP

	Prepared = Disks | Namespaces | Proxies
)

// UnavailableError says why a fault cannot be injected on this machine.
type UnavailableError struct{ Fault, Reason string }

func (e *UnavailableError) Error() string {
	return fmt.Sprintf("fault %s is not available here: %s", e.Fault, e.Reason)
}

// None is the fault that is none.
type None struct{}

func (None) Inject(context.Context, *localcluster.Cluster, []int) error  { return nil }
func (None) Prove(context.Context, *localcluster.Cluster, []int) error   { return nil }
func (None) Recover(context.Context, *localcluster.Cluster, []int) error { return nil }

// Kill is SIGKILL: the process is gone, what it wrote stays in the page cache.
type Kill struct{}

// Killing is the kind of Kill.
var Killing = Kind{Name: "kill", New: func(*Stage) Fault { return Kill{} }}

func (Kill) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	return KillAll(ctx, c, victims)
}

func (Kill) Prove(_ context.Context, c *localcluster.Cluster, victims []int) error {
	return AllGone(c, victims)
}

func (Kill) Recover(_ context.Context, c *localcluster.Cluster, victims []int) error {
	return Spawn(c, victims)
}

// During is a fault that comes and goes while another one is in force.
type During struct{ Outer, Inner Fault }

func (d During) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	if err := d.Outer.Inject(ctx, c, victims); err != nil {
		return err
	}
	return d.Inner.Inject(ctx, c, victims)
}

func (d During) Prove(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	return errors.Join(d.Inner.Prove(ctx, c, victims), d.Outer.Prove(ctx, c, victims))
}

func (d During) Recover(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	return errors.Join(d.Inner.Recover(ctx, c, victims), d.Outer.Recover(ctx, c, victims))
}
