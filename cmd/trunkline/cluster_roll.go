package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// rollFlags are the settings of a roll.
type rollFlags struct {
	command        string
	local          string
	skip           []uint
	commandTimeout time.Duration
	wait           time.Duration
	pauses         bool
	refusedFiles   bool
	dryRun         bool
}

func clusterRoll(contextFile *string) *cobra.Command {
	var f rollFlags
	cmd := &cobra.Command{
		Use: "roll", Short: "Restart the brokers one by one without downtime", Args: cobra.NoArgs,
		Long: `Restart the brokers one by one, for an upgrade, a configuration change or machine maintenance.

For each broker, the roll waits until all others are serving and all replicas have caught up. It then drains the
broker, runs the restart command, waits until the new process is serving and has caught up, and undrains the broker.
The metadata leader is restarted last. At the first problem the roll stops, leaves the broker as it is, and prints how
to continue.

Clients see a short pause on a partition each time its leader changes. This machine needs a connection to each broker:
one address for the whole cluster is not enough.

In the restart command, {id}, {listen}, {admin} and {host} (the host of {listen}) are replaced with the broker's
values. The command runs under sh -c, must finish within --command-timeout, and must not return before the restart has
begun. While the old process is still running, the roll waits for up to --wait.`,
		Example: `  trunkline cluster roll --restart-cmd 'ssh {host} systemctl restart trunklined'
  trunkline cluster roll --restart-cmd 'systemctl restart trunklined@{id}' --dry-run
  trunkline cluster roll --local /tmp/tl   # uses the adjacent trunklined`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) error {
				r, err := f.roller(c.Admin(), cmd.OutOrStdout())
				if err != nil {
					return err
				}
				if f.dryRun {
					return r.dryRun(cmd.Context())
				}
				return r.roll(cmd.Context())
			})
		},
	}
	cmd.Flags().StringVar(&f.command, "restart-cmd", "", "command that restarts a broker")
	cmd.Flags().StringVar(&f.local, "local", "", "restart the brokers of the 'trunkline local' cluster in this directory")
	cmd.Flags().UintSliceVar(&f.skip, "skip", nil, "IDs of brokers to leave out, for instance because they have already been restarted")
	cmd.Flags().DurationVar(&f.commandTimeout, "command-timeout", 2*time.Minute, "time limit for one run of the restart command")
	cmd.Flags().DurationVar(&f.wait, "wait", 10*time.Minute, "time limit for each wait: for a healthy cluster, for the drain, and for the broker to return")
	cmd.Flags().BoolVar(&f.pauses, "accept-pauses", false, "restart brokers even if partitions with fewer than 3 replicas are unavailable meanwhile")
	cmd.Flags().BoolVar(&f.refusedFiles, "accept-refused-files", false,
		"restart brokers even if they refuse changed certificate or token files")
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "show what would be done, and what prevents it")
	cmd.MarkFlagsMutuallyExclusive("restart-cmd", "local")
	cmd.MarkFlagsOneRequired("restart-cmd", "local")
	return cmd
}

func (f *rollFlags) roller(a clusterAdmin, out io.Writer) (*roller, error) {
	r := &roller{admin: a, out: out, wait: f.wait, interval: pollInterval, firstWait: 5 * time.Second, pauses: f.pauses, skip: map[protocol.BrokerID]bool{}}
	r.refusedFiles = f.refusedFiles
	for _, id := range f.skip {
		r.skip[protocol.BrokerID(id)] = true
	}
	if f.local == "" {
		if strings.TrimSpace(f.command) == "" {
			return nil, errors.New("--restart-cmd is empty: it must restart a broker, like 'ssh {host} systemctl restart trunklined'")
		}
		r.describeRestart = func(b client.BrokerStatus) string { return expand(f.command, b.Broker) }
		r.restart = func(ctx context.Context, b client.BrokerStatus) error {
			return runCommand(ctx, expand(f.command, b.Broker), f.commandTimeout, out)
		}
		return r, nil
	}
	if err := f.restartLocally(r); err != nil {
		return nil, err
	}
	return r, nil
}

// roller restarts brokers one by one. One goroutine uses it.
type roller struct {
	admin           clusterAdmin
	out             io.Writer
	restart         func(context.Context, client.BrokerStatus) error
	describeRestart func(client.BrokerStatus) string // what restart does, for people
	wait            time.Duration                    // bound of each wait
	firstWait       time.Duration                    // for a cluster that is calm, before anything is touched
	interval        time.Duration                    // between two looks
	pauses          bool                             // partitions may stop
	refusedFiles    bool                             // brokers may refuse their changed files
	skip            map[protocol.BrokerID]bool
	done            []protocol.BrokerID
}

// roll restarts all brokers that are not skipped.
func (r *roller) roll(ctx context.Context) error {
	for {
		facts, err := r.snapshot(ctx)
		if err != nil {
			return err
		}
		if len(r.done) == 0 {
			if err := r.checkSkipped(facts); err != nil {
				return err
			}
		}
		b, ok := r.next(facts)
		if !ok {
			r.logf("all brokers have been restarted and run %s", facts.Releases())
			return nil
		}
		if err := r.restartBroker(ctx, b); err != nil {
			return err
		}
		r.done = append(r.done, b.ID)
	}
}

// checkSkipped refuses to leave out a broker that is not there: the one that was meant would be restarted.
func (r *roller) checkSkipped(facts *health.Snapshot) error {
	for _, id := range slices.Sorted(maps.Keys(r.skip)) {
		if health.Find(facts.Brokers, id) == nil {
			return fmt.Errorf("--skip %d: there is no such broker; `trunkline broker list` lists the brokers", id)
		}
	}
	return nil
}

// snapshot asks the cluster; a call that fails is repeated for a while, since the broker that was asked may be the one that restarts.
func (r *roller) snapshot(ctx context.Context) (facts *health.Snapshot, err error) {
	for range 3 {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		facts, err = health.Read(call, r.admin)
		cancel()
		if err == nil || ctx.Err() != nil {
			return facts, err
		}
	}
	return nil, err
}

// next returns who is restarted next: by ID, the leader of the metadata last, so that it changes once.
func (r *roller) next(facts *health.Snapshot) (b client.BrokerStatus, ok bool) {
	left := slices.DeleteFunc(slices.Clone(facts.Brokers), func(b client.BrokerStatus) bool {
		return r.skip[b.ID] || slices.Contains(r.done, b.ID)
	})
	if len(left) == 0 {
		return b, false
	}
	for _, b := range left {
		if b.ID != facts.MetadataLeader() {
			return b, true
		}
	}
	return left[0], true
}

// blocker returns why a broker must not be restarted now, or "".
func (r *roller) blocker(facts *health.Snapshot, id protocol.BrokerID) string {
	if warning := facts.RefusedFilesWarning(id); warning != "" && !r.refusedFiles {
		return warning + ": correct them, or pass --accept-refused-files if they suit its new configuration"
	}
	return facts.StopBlocker(id, r.pauses)
}

// restartBroker restarts a broker. On an error the broker stays as it is then.
func (r *roller) restartBroker(ctx context.Context, b client.BrokerStatus) error {
	patience := r.wait
	if len(r.done) == 0 {
		patience = r.firstWait // who begins wants to know at once
	}
	blocker := func(facts *health.Snapshot) string { return r.blocker(facts, b.ID) }
	if err := r.waitUntil(ctx, patience, b.ID, blocker); err != nil {
		return r.abortError(b.ID, "it was not changed", err)
	}
	if err := r.setState(ctx, b.ID, protocol.BrokerDrained); err != nil {
		return r.abortError(b.ID, "it may be drained", err)
	}
	if err := r.awaitDrained(ctx, b.ID); err != nil {
		return r.abortError(b.ID, "it is drained and was not restarted", err)
	}
	r.logf("broker %d: drained; %s", b.ID, r.describeRestart(b))
	began := time.Now()
	if err := r.restart(ctx, b); err != nil {
		return r.abortError(b.ID, "it is drained, and the restart command failed", err)
	}
	back := func(facts *health.Snapshot) string {
		if left := facts.RestartStatus(b.ID, time.Since(began)); left != "" {
			return left
		}
		return facts.StopBlocker(b.ID, true)
	}
	if err := r.waitUntil(ctx, r.wait, b.ID, back); err != nil {
		return r.abortError(b.ID, "it is drained, and the restart command was run", err)
	}
	if err := r.setState(ctx, b.ID, protocol.BrokerActive); err != nil {
		return r.abortError(b.ID, "it was restarted, but is still drained", err)
	}
	if err := r.waitUntil(ctx, r.wait, b.ID, func(facts *health.Snapshot) string { return facts.StopBlocker(0, true) }); err != nil {
		return r.abortError(b.ID, "it was restarted and is active again", err)
	}
	r.logf("broker %d: serving and caught up after %v", b.ID, time.Since(began).Round(100*time.Millisecond))
	return nil
}

func (r *roller) setState(ctx context.Context, id protocol.BrokerID, to protocol.BrokerState) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return r.admin.SetBrokerState(ctx, id, to)
}

// waitUntil looks at the cluster until left returns "", and says what is left whenever that changes.
func (r *roller) waitUntil(ctx context.Context, wait time.Duration, id protocol.BrokerID, left func(*health.Snapshot) string) error {
	end, said := time.Now().Add(wait), ""
	for {
		now := r.remaining(ctx, left)
		if now == "" {
			return nil
		}
		if now != said {
			said = now
			r.logf("broker %d: waiting: %s", id, now)
		}
		if time.Now().After(end) {
			return fmt.Errorf("after %v: %s", wait, now)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("interrupted: %s", now)
		case <-time.After(r.interval):
		}
	}
}

// remaining returns what is left, or why that is not known.
func (r *roller) remaining(ctx context.Context, remaining func(*health.Snapshot) string) string {
	facts, err := r.snapshot(ctx)
	if err != nil {
		return err.Error()
	}
	return remaining(facts)
}

// abortError is the error of a roll that ends, with what to do.
func (r *roller) abortError(id protocol.BrokerID, state string, err error) error {
	done := slices.AppendSeq(slices.Clone(r.done), maps.Keys(r.skip))
	slices.Sort(done)
	again := "run the same command again"
	if len(done) > 0 {
		words := xslices.Map(done, func(d protocol.BrokerID) string { return fmt.Sprint(uint64(d)) })
		again += " with --skip " + strings.Join(words, ",")
	}
	return fmt.Errorf("the roll stopped at broker %d (%s): %w\nTo continue, %s. Otherwise, if broker %[1]d is drained, run `trunkline broker undrain %[1]d`",
		id, state, err, again)
}

func (r *roller) logf(format string, args ...any) {
	_, _ = fmt.Fprintf(r.out, time.Now().Format("15:04:05 ")+format+"\n", args...) // who does not read it has it done all the same
}

// dryRun prints what a roll would do.
func (r *roller) dryRun(ctx context.Context) error {
	facts, err := r.snapshot(ctx)
	if err != nil {
		return err
	}
	if err := r.checkSkipped(facts); err != nil {
		return err
	}
	blocked := false
	for i := 1; ; i++ {
		b, ok := r.next(facts)
		if !ok {
			break
		}
		_, _ = fmt.Fprintf(r.out, "%d. broker %d: drain, `%s`, wait until it is serving and has caught up, undrain\n", i, b.ID, r.describeRestart(b))
		if way := r.blocker(facts, b.ID); way != "" {
			blocked = true
			_, _ = fmt.Fprintf(r.out, "   blocked now: %s\n", way)
		}
		r.done = append(r.done, b.ID)
	}
	if blocked {
		return errors.New("the roll cannot begin now")
	}
	return nil
}
