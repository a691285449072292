package main

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
)

func TestHealthInWordsAndJSON(t *testing.T) {
	var out bytes.Buffer
	require.NoError(t, printHealth(&out, healthtest.Healthy(), health.Info, nil))
	require.Equal(t, "Healthy: 3 brokers, 4 partitions.\n", out.String())
	c := healthtest.Healthy()
	healthtest.Kill(c, 3, time.Second)
	c.Brokers[0].DiskFree = 0
	found := c.Diagnose()
	out.Reset()
	require.NoError(t, printHealth(&out, c, health.Critical, found))
	require.True(t, strings.HasPrefix(out.String(), "1 critical, 2 warnings.\n\nCRITICAL: Broker 1 refuses publishes"), out.String())
	out.Reset()
	require.NoError(t, printHealthJSON(&out, health.Info, nil))
	require.JSONEq(t, `{"status":"healthy","findings":[]}`, out.String())
	out.Reset()
	require.NoError(t, printHealthJSON(&out, health.Critical, found[:1]))
	require.Contains(t, out.String(), `"severity": "critical"`)
}

func TestHealthWaitsAndPrintsOnlyItsLastResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for patience, want := range map[time.Duration]string{0: "1", time.Second: "2", time.Hour: "3"} {
			runs, out := 0, new(strings.Builder)
			err := repeatCheck(t.Context(), out, patience, func(w io.Writer) error {
				runs++
				if fmt.Fprint(w, runs); runs < 3 {
					return exitCode(2)
				}
				return nil
			})
			require.Equal(t, want, out.String())
			require.Equal(t, want == "3", err == nil)
		}
	})
}
