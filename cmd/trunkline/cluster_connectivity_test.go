package main

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
)

func TestConnectivityNamesTheBlockedTransport(t *testing.T) {
	timeout := errors.New("no answer")
	check := func(blocked ...string) (string, error) {
		rows := checkConnectivity([]string{"b1"}, func(addr string, via client.Transport) connectResult {
			if slices.Contains(blocked, addr+"/"+via.String()) {
				return connectResult{Error: timeout.Error(), err: timeout}
			}
			return connectResult{OK: true, TookMS: 2, brokers: []string{"b1", "b2"}}
		})
		var out strings.Builder
		cmd := &cobra.Command{}
		cmd.SetOut(&out)
		err := reportConnectivity(cmd, rows)
		return out.String(), err
	}

	out, err := check()
	require.NoError(t, err)
	require.Equal(t, "ADDRESS  QUIC      TCP\nb1       ok, 2 ms  ok, 2 ms\nb2       ok, 2 ms  ok, 2 ms\n", out)

	out, err = check("b1/quic", "b2/tcp")
	require.Equal(t, exitCode(2), err)
	require.Contains(t, out, "b1: TCP works but QUIC does not, so UDP is probably blocked: no answer")
	require.Contains(t, out, "b2: QUIC works but TCP does not")

	out, err = check("b2/quic", "b2/tcp")
	require.Equal(t, exitCode(2), err)
	require.Contains(t, out, "b2: neither transport works")

	_, err = check("b1/quic", "b1/tcp")
	require.ErrorIs(t, err, timeout)
}

func TestTransportFlagOverridesTheEnvironment(t *testing.T) {
	t.Setenv("TRUNKLINE_CONTEXT", clienttest.New(t).ContextFile(t))
	t.Setenv("TRUNKLINE_TRANSPORT", "udp")
	_, _, err := command(t, "", "topic", "list")
	require.ErrorContains(t, err, `TRUNKLINE_TRANSPORT: unknown transport "udp"`)
	mustRun(t, "topic list --transport quic")
}
