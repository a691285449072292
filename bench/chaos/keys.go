package chaos

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/bench/chaos/fault"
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
