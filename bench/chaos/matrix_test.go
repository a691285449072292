package chaos

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMatrixInjectsEveryScenario(t *testing.T) {
	runs := Matrix(Options{Rows: []string{"all"}, Count: 2})
	injected := map[string]int{}
	for _, o := range runs {
		o = o.WithDefaults()
		require.NoError(t, o.Validate(), o.Rows)
		require.Contains(t, o.Replay(), "--in-order")
		for _, e := range o.schedule() {
			injected[e.Row]++
		}
	}
	for _, s := range Scenarios {
		require.Equal(t, 2, injected[s.Name], s.Name)
	}
	require.Less(t, len(runs), len(Scenarios)/2)
}

func TestMatrixReportsAnUnknownScenario(t *testing.T) {
	runs := Matrix(Options{Rows: []string{"leader", "laeder"}})
	require.Len(t, runs, 2)
	unknown := runs[1].WithDefaults()
	require.ErrorContains(t, unknown.Validate(), `no row "laeder"`)
}
