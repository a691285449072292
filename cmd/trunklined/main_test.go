package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker"
)

// TestExitCodes: a supervisor starts a broker again only if that may help.
func TestExitCodes(t *testing.T) {
	file := filepath.Join(t.TempDir(), "trunkline.yaml")
	require.NoError(t, os.WriteFile(file, []byte("brokr: 1\n"), 0o600))
	for _, args := range [][]string{{"--config", file}, {"--config", file + ".missing"}, {"--broker", "zero"}, {"--brokr", "1"}} {
		cmd := command()
		cmd.SetArgs(append(args, "--listen", "127.0.0.1:0", "--raft-listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"))
		err := cmd.ExecuteContext(t.Context())
		require.Error(t, err, args)
		require.Equal(t, exitPermanent, exitCode(err), "%v: %v", args, err)
	}
	require.Equal(t, exitPermanent, exitCode(errors.Join(fmt.Errorf("broker 3 %w", broker.ErrDecommissioned), errors.New("close"))))
	require.Equal(t, exitPermanent, exitCode(errors.Join(&broker.KeyError{Key: "auth", Reason: "open to all"}, nil)))
	require.Equal(t, exitPermanent, exitCode(fmt.Errorf("data_dir %w", broker.ErrOutdated)))
	require.Equal(t, 1, exitCode(errors.New("data_dir: input/output error")))
}

func TestHelpShowsWhatEachKeyTakes(t *testing.T) {
	help := command().UsageString()
	for _, flag := range []string{
		"--admin-tls true|false", "--broker int", "--data-dir string", "--join yaml-list", "--limits-max-batch size", "--raft-tick duration",
	} {
		require.Contains(t, help, flag+" ")
	}
}
