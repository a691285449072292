package report

import (
	"encoding/xml"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/results"
)

func TestChartShowsRatesAndProcessorTime(t *testing.T) {
	publish := sample([]string{"trunkline:default", "kafka:default"}, []string{"publish<1k>"}, 3)
	catchUp := sample([]string{"trunkline:default", "kafka:tls"}, []string{"catchup"}, 1)
	for i := range catchUp.Runs {
		catchUp.Runs[i].DrainRate = 321_000
		catchUp.Runs[i].DrainCPU = results.CPUTime{Records: 1e6, BrokerSeconds: 1.5, LoaderSeconds: 2.25}
	}
	svg, err := Chart([]*results.File{publish, catchUp})
	require.NoError(t, err)
	var parsed struct {
		Style string   `xml:"style"`
		Texts []string `xml:"g>text"`
	}
	require.NoError(t, xml.NewDecoder(strings.NewReader(svg)).Decode(&parsed))
	require.Contains(t, parsed.Style, "prefers-color-scheme: dark")
	kafka := results.Compare(publish).Blocks[0].Columns[1].Cells
	require.Subset(t, parsed.Texts, []string{
		"publish<1k>", "kafka:default", results.PerSecond.Format(kafka["publish_rate"].Median), results.Microseconds.Format(kafka["cpu_total"].Median),
		"catchup", "kafka:tls", "321 k/s", "3.75 us",
	})

	_, err = Chart([]*results.File{{}})
	require.ErrorContains(t, err, "no valid run")
}

func TestChartDoesNotCallOneRoundAMedian(t *testing.T) {
	for _, c := range []struct {
		rounds, missingRuns int
		label               string
	}{{1, 0, "one round"}, {2, 1, "1 to 2 rounds"}, {3, 0, "median of 3 rounds"}} {
		file := sample([]string{"trunkline:default", "kafka:default"}, []string{"publish"}, c.rounds)
		file.Runs = file.Runs[:len(file.Runs)-c.missingRuns]
		svg, err := Chart([]*results.File{file})
		require.NoError(t, err)
		require.Contains(t, svg, ">"+c.label+"<")
		require.NotContains(t, strings.Replace(svg, c.label, "", 1), "median")
	}
}
