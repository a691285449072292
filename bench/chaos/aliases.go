package chaos

import (
	"fmt"
	"slices"
	"strings"
)

// aliasTarget is the scenario that runs in place of an alias.
const aliasTarget = "work-storm"

// isAlias reports whether a name is a released scenario name whose combination the simulator covers.
func isAlias(name string) bool { return name == "work-partitions" || name == "work-seek" }

// resolveAliases replaces the aliases among the names with aliasTarget, which it adds at most once and only if it is missing.
func resolveAliases(names []string) []string {
	names = slices.Clone(names)
	if at := slices.IndexFunc(names, isAlias); at >= 0 && !slices.Contains(names, aliasTarget) {
		names[at] = aliasTarget
	}
	return slices.DeleteFunc(names, isAlias)
}

// reportAliases prints one line if the options name any aliases. It must be called before WithDefaults, which resolves them.
func (o *Options) reportAliases() {
	used := slices.DeleteFunc(slices.Clone(o.Rows), func(name string) bool { return !isAlias(name) })
	if len(used) == 0 || o.Progress == nil {
		return
	}
	slices.Sort(used)
	fmt.Fprintf(o.Progress, "running %s instead of %s; `make sim` covers that combination of operations and faults\n",
		aliasTarget, strings.Join(slices.Compact(used), " and "))
}
