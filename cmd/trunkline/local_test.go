//go:build linux

package main

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/cluster"
	"github.com/trunkline/trunkline/client"
)

// TestAnInterruptedRollLeavesNoBrokerDown: with --local nobody else would start it again.
func TestAnInterruptedRollLeavesNoBrokerDown(t *testing.T) {
	idle, dir := filepath.Join(t.TempDir(), "idle"), filepath.Join(t.TempDir(), "cluster")
	require.NoError(t, os.WriteFile(idle, []byte("#!/bin/sh\nexec sleep 60\n"), 0o700))
	interrupted := canceled()
	_, err := cluster.Up(interrupted, cluster.Spec{Dir: dir, Brokers: 1, Binary: idle})
	require.ErrorContains(t, err, "is not ready")
	c, err := cluster.Open(dir)
	require.NoError(t, err)
	require.NoError(t, c.Spawn(1))
	defer func() { require.NoError(t, c.Down(interrupted)) }()
	r, err := (&rollFlags{local: dir, commandTimeout: time.Minute}).roller(nil, io.Discard)
	require.NoError(t, err)
	require.ErrorContains(t, r.restart(interrupted, client.BrokerStatus{Broker: client.Broker{ID: 1}}), "is not ready")
	require.Zero(t, c.Brokers()[0].PID, "it was stopped")
	after, err := cluster.Open(dir)
	require.NoError(t, err)
	require.NotZero(t, after.Brokers()[0].PID)
}

// TestALocalRollRunsTheNewRelease: the trunklined beside this program, in place of the one that the cluster was made with.
func TestALocalRollRunsTheNewRelease(t *testing.T) {
	self, err := os.Executable()
	require.NoError(t, err)
	script := []byte("#!/bin/sh\nexec sleep 60\n")
	old, beside, dir := filepath.Join(t.TempDir(), "old"), filepath.Join(filepath.Dir(self), "trunklined"), filepath.Join(t.TempDir(), "cluster")
	require.NoError(t, os.WriteFile(old, script, 0o700))
	require.NoError(t, os.WriteFile(beside, script, 0o700))
	defer func() { require.NoError(t, os.Remove(beside)) }()
	_, err = cluster.Up(canceled(), cluster.Spec{Dir: dir, Brokers: 1, Binary: old})
	require.ErrorContains(t, err, "is not ready")
	c, err := cluster.Open(dir)
	require.NoError(t, err)
	require.NoError(t, c.Spawn(1))
	defer func() { require.NoError(t, c.Down(canceled())) }()
	var out bytes.Buffer
	r, err := (&rollFlags{local: dir, commandTimeout: time.Minute}).roller(nil, &out)
	require.NoError(t, err)
	require.Contains(t, out.String(), beside)
	require.ErrorContains(t, r.restart(canceled(), client.BrokerStatus{Broker: client.Broker{ID: 1}}), "is not ready")
	after, err := cluster.Open(dir)
	require.NoError(t, err)
	require.Equal(t, beside, after.Binary())
	require.NotZero(t, after.Brokers()[0].PID)
}

func TestLocalKafkaAddresses(t *testing.T) {
	idle := filepath.Join(t.TempDir(), "idle")
	require.NoError(t, os.WriteFile(idle, []byte("#!/bin/sh\nexec sleep 60\n"), 0o700))
	for _, kafka := range []bool{false, true} {
		dir := filepath.Join(t.TempDir(), "cluster")
		_, err := cluster.Up(canceled(), cluster.Spec{Dir: dir, Brokers: 2, Binary: idle, Kafka: kafka})
		require.ErrorContains(t, err, "is not ready")
		var out bytes.Buffer
		cmd := localAddress(&dir)
		cmd.SetOut(&out)
		if err := cmd.RunE(cmd, []string{"kafka"}); !kafka {
			require.ErrorContains(t, err, "--listeners kafka")
			continue
		}
		require.Regexp(t, `^127\.0\.0\.1:\d+,127\.0\.0\.1:\d+\n$`, out.String())
		config, err := os.ReadFile(filepath.Join(dir, "broker-1", "trunkline.yaml"))
		require.NoError(t, err)
		first, _, _ := bytes.Cut(out.Bytes(), []byte(","))
		require.Contains(t, string(config), "listen: "+string(first))
	}
}
