package chaos

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/transactions"
)

// transactionScenarios returns the scenarios that run the transactional workload beside a light load of messages.
func transactionScenarios(all []fault.Scenario) (variants []fault.Scenario) {
	for _, name := range []string{"leader", "stop-leader", "sigkill-all", "powercut-all", "raft-delay", "client-loss-5"} {
		s := all[slices.IndexFunc(all, func(s fault.Scenario) bool { return s.Name == name })]
		s.Name, s.Transactions, s.Pace, s.Doc = "transactions-"+name, true, transactions.Pace, "like "+name+", with transactions and few messages"
		s.Wait = fault.Seconds(2, 4) // so that the clients have resumed their transactions
		s.Limit = fault.Limit{}      // few messages are too far apart to measure pauses
		variants = append(variants, s)
		if s.Target == fault.Leader {
			s.Name, s.Target = strings.Replace(s.Name, "leader", "coordinator", 1), fault.TransactionCoordinator
			s.Doc = "like transactions-" + name + ", but the victim is a transaction coordinator"
			variants = append(variants, s)
		}
	}
	return append(variants, transactions.Scenarios...)
}

// usesTransactions reports whether one of the rows needs the transactional workload.
func (o *Options) usesTransactions() bool {
	return len(those(o.Rows, func(r *fault.Scenario) bool { return r.Transactions })) > 0
}

// printTransactions summarises the transactional workload, if the run had one.
func (r *Result) printTransactions(w io.Writer) {
	if _, ok := r.Checks["transactions"]; !ok {
		return
	}
	fmt.Fprintf(w, "transactions: checked %d transfers", r.Checks["transfers"].Checked)
	r.printCounts(w, "transactions_")
}

// printCounts ends a line with the counters whose names have a prefix.
func (r *Result) printCounts(w io.Writer, prefix string) {
	for _, name := range slices.Sorted(maps.Keys(r.Counts)) {
		if counter, ok := strings.CutPrefix(name, prefix); ok {
			fmt.Fprintf(w, ", %s %d", strings.ReplaceAll(counter, "_", " "), r.Counts[name])
		}
	}
	fmt.Fprintln(w)
}
