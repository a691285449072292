package chaos

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAliasesRunWorkStormOnce(t *testing.T) {
	for _, c := range []struct{ rows, want, aliases string }{
		{"work-seek", "work-storm", "work-seek"},
		{"work-partitions", "work-storm", "work-partitions"},
		{"leader,work-seek,work-partitions,work-seek,churn", "leader,work-storm,churn", "work-partitions and work-seek"},
		{"work-seek,leader,work-storm", "leader,work-storm", "work-seek"},
	} {
		t.Run(c.rows, func(t *testing.T) {
			var out strings.Builder
			o := Options{Rows: strings.Split(c.rows, ","), Progress: &out}
			want := strings.Split(c.want, ",")
			require.Equal(t, want, o.WithDefaults().Rows)

			single := func(o Options) []Options { return []Options{o} }
			for _, split := range []func(Options) []Options{single, Each, Matrix} {
				out.Reset()
				var rows []string
				for _, run := range split(o) {
					rows = append(rows, run.WithDefaults().Rows...)
					run.Count = -1 // Run rejects this before it starts any broker.
					_, err := Run(t.Context(), run)
					require.ErrorContains(t, err, "--count")
				}
				require.ElementsMatch(t, want, rows)
				require.Equal(t, 1, strings.Count(out.String(), "\n"), out.String())
				require.Contains(t, out.String(), "running work-storm instead of "+c.aliases+"; `make sim` covers")
			}
		})
	}
}

func TestAliasesAreNotScenariosOfTheirOwn(t *testing.T) {
	var out strings.Builder
	runs := Each(Options{Rows: []string{"all"}, Progress: &out})
	require.Empty(t, out.String())
	for _, alias := range []string{"work-partitions", "work-seek"} {
		require.Same(t, ScenarioOf("work-storm"), ScenarioOf(alias))
		for _, run := range runs {
			require.NotContains(t, run.Rows, alias)
		}
	}
}
