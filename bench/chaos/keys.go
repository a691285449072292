package chaos

import (
	"context"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/keyvalue"
)

// keyScenarios returns variants of some scenarios that run the key/value workload beside a light load of messages.
func keyScenarios(all []fault.Scenario) (variants []fault.Scenario) {
	for _, name := range []string{"leader", "lag", "stop-leader", "partition-leader", "clients-cut", "powercut-all", "grow-shrink-kill"} {
		s := all[slices.IndexFunc(all, func(s fault.Scenario) bool { return s.Name == name })]
		s.Name, s.Keys, s.Pace, s.Doc = "keys-"+name, true, fault.KeysPace, "like "+name+", with --keys and few messages"
		// The bucket's Raft logs must be compacted while a broker is away, or it would never receive a snapshot.
		s.Fault.Config = maps.Collect(maps.All(s.Fault.Config))
		s.Fault.Config["raft.compact_bytes"] = "1MiB"
		if name == "lag" {
			s.Hold, s.Must = fault.Seconds(10, 14), []fault.Evidence{fault.AtLeast(0.5, "keys_snapshots_installed")}
		}
		variants = append(variants, s)
	}
	return variants
}

// startKeys starts the key/value workload, if the run has one.
func (r *run) startKeys(ctx context.Context) (err error) {
	if !r.opts.Keys {
		return nil
	}
	r.keysTally = r.stage.Tally("keys")
	r.keys, err = keyvalue.Start(ctx, keyvalue.Config{
		ContextFile: r.cluster.Context(), Replicas: r.opts.Replicas, Seed: r.opts.Seed, Tally: r.keysTally,
	})
	return err
}

// finishKeys makes the final checks of the key/value workload, if the run has one.
func (r *run) finishKeys(ctx context.Context) error {
	if r.keys == nil {
		return nil
	}
	if err := r.keys.Finish(ctx); err != nil {
		if ctx.Err() != nil {
			return err
		}
		r.res.violation("keys: %v", err)
	}
	// A replica begins with generation 1, and each snapshot that it installs starts the next.
	for _, b := range r.cluster.Brokers() {
		indexes, err := filepath.Glob(filepath.Join(fault.Data(r.cluster.Dir(), b.ID), "partitions/*/data/keys.*"))
		if err != nil {
			return err
		}
		for _, index := range indexes {
			generation, err := strconv.ParseInt(strings.TrimPrefix(filepath.Ext(index), "."), 10, 64)
			if err != nil {
				return fmt.Errorf("key index %s: %w", index, err)
			}
			r.keysTally.Count("snapshots_installed", generation-1)
		}
	}
	return nil
}

// printKeys summarises the key/value workload, if the run had one.
func (r *Result) printKeys(w io.Writer) {
	registers, ok := r.Checks["registers"]
	if !ok {
		return
	}
	fmt.Fprintf(w, "keys: checked %d operations on registers, %d changes of lock holder and %d watch events",
		registers.Checked, r.Checks["locks"].Checked, r.Checks["watches"].Checked)
	for _, name := range slices.Sorted(maps.Keys(r.Counts)) {
		if counter, ok := strings.CutPrefix(name, "keys_"); ok {
			fmt.Fprintf(w, ", %s %d", counter, r.Counts[name])
		}
	}
	fmt.Fprintln(w)
}
