package chaos

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/bench/chaos/devices"
	"github.com/trunkline/trunkline/bench/chaos/keyvalue"
	"github.com/trunkline/trunkline/bench/chaos/transactions"
	"github.com/trunkline/trunkline/bench/verify"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// workload is a set of clients and checkers that runs beside the load of messages. The run's goroutine calls its
// methods in this order, and calls FaultBegins and AwaitProgress repeatedly.
type workload interface {
	// Start starts the clients, which run until ctx ends.
	Start(ctx context.Context, c *localcluster.Cluster) error
	// FaultBegins announces that brokers may fail until AwaitProgress returns.
	FaultBegins()
	// AwaitProgress waits until the clients work again, because the next fault could end a hang and so hide it.
	AwaitProgress(ctx context.Context) error
	// Finish makes the final checks on a cluster that has recovered. An error is a violation.
	Finish(ctx context.Context) error
	// Findings stops the clients, even without Finish, and returns what each checker has found.
	Findings() map[string]verify.Findings
	// Close releases everything, even if Start failed.
	Close(ctx context.Context) error
}

// namedWorkload adds the prefix of a workload's errors.
type namedWorkload struct {
	name string
	workload
}

// startWorkloads starts the workloads that the options and scenarios ask for.
func (r *run) startWorkloads(ctx context.Context) error {
	var wanted []namedWorkload
	if r.opts.Keys {
		r.keys = keyvalue.New(&r.stage)
		wanted = append(wanted, namedWorkload{"keys", r.keys})
	}
	if r.opts.usesTransactions() {
		wanted = append(wanted, namedWorkload{"transactions", transactions.Of(&r.stage)})
	}
	if r.opts.usesMQTT() {
		wanted = append(wanted, namedWorkload{"MQTT workload", devices.New(&r.stage, r.opts.Devices)})
	}
	for _, w := range wanted {
		r.workloads = append(r.workloads, w)
		if err := w.Start(ctx, r.cluster); err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
	}
	return nil
}
