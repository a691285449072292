//go:build linux

package main

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// TestAnInterruptedRollLeavesNoBrokerDown: with --local nobody else would start it again.
func TestAnInterruptedRollLeavesNoBrokerDown(t *testing.T) {
	idle, dir := filepath.Join(t.TempDir(), "idle"), filepath.Join(t.TempDir(), "cluster")
	require.NoError(t, os.WriteFile(idle, []byte("#!/bin/sh\nexec sleep 60\n"), 0o700))
	interrupted := canceled()
	_, err := localcluster.Up(interrupted, localcluster.Spec{Dir: dir, Brokers: 1, Binary: idle})
	require.ErrorContains(t, err, "is not ready")
	c, err := localcluster.Open(dir)
	require.NoError(t, err)
	require.NoError(t, c.Spawn(1))
	defer func() { require.NoError(t, c.Down(interrupted)) }()
	r, err := (&rollFlags{local: dir, commandTimeout: time.Minute}).roller(nil, io.Discard)
	require.NoError(t, err)
	require.ErrorContains(t, r.restart(interrupted, client.BrokerStatus{Broker: client.Broker{ID: 1}}), "is not ready")
	require.Zero(t, c.Brokers()[0].PID, "it was stopped")
	after, err := localcluster.Open(dir)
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
	_, err = localcluster.Up(canceled(), localcluster.Spec{Dir: dir, Brokers: 1, Binary: old})
	require.ErrorContains(t, err, "is not ready")
	c, err := localcluster.Open(dir)
	require.NoError(t, err)
	require.NoError(t, c.Spawn(1))
	defer func() { require.NoError(t, c.Down(canceled())) }()
	var out bytes.Buffer
	r, err := (&rollFlags{local: dir, commandTimeout: time.Minute}).roller(nil, &out)
	require.NoError(t, err)
	require.Contains(t, out.String(), beside)
	require.ErrorContains(t, r.restart(canceled(), client.BrokerStatus{Broker: client.Broker{ID: 1}}), "is not ready")
	after, err := localcluster.Open(dir)
	require.NoError(t, err)
	require.Equal(t, beside, after.Binary())
	require.NotZero(t, after.Brokers()[0].PID)
}

func TestLocalAddresses(t *testing.T) {
	idle := filepath.Join(t.TempDir(), "idle")
	require.NoError(t, os.WriteFile(idle, []byte("#!/bin/sh\nexec sleep 60\n"), 0o700))
	for _, listeners := range [][]string{nil, {"kafka"}, {"mqtt"}, {"kafka", "mqtt"}} {
		spec, err := localSpec(listeners, nil, nil)
		require.NoError(t, err)
		spec.Dir, spec.Brokers, spec.Binary = filepath.Join(t.TempDir(), "cluster"), 2, idle
		_, err = localcluster.Up(canceled(), spec)
		require.ErrorContains(t, err, "is not ready")
		config, err := os.ReadFile(filepath.Join(spec.Dir, "broker-1", "trunkline.yaml"))
		require.NoError(t, err)
		for _, want := range []struct{ name, listener, key, pattern string }{
			{"kafka", "kafka", " listen: ", `(127\.0\.0\.1:\d+)`},
			{"mqtt", "mqtt", " listen: ", `(127\.0\.0\.1:\d+)`},
			{"mqtt-websocket", "mqtt", " websocket_listen: ", `ws://(127\.0\.0\.1:\d+)/mqtt`},
		} {
			var out bytes.Buffer
			cmd := localAddress(&spec.Dir)
			cmd.SetOut(&out)
			if err := cmd.RunE(cmd, []string{want.name}); !slices.Contains(listeners, want.listener) {
				require.ErrorContains(t, err, "--listeners "+want.listener)
				continue
			}
			found := regexp.MustCompile("^" + want.pattern + "," + want.pattern + "\n$").FindStringSubmatch(out.String())
			require.NotNil(t, found, out.String())
			require.Contains(t, string(config), want.key+found[1])
		}
	}
}

func TestLocalFlags(t *testing.T) {
	rules := []string{"chat/{key}=chat", "a,b/{key}=c"}
	spec, err := localSpec([]string{"native", "mqtt"}, []string{"log.level=debug"}, rules)
	require.NoError(t, err)
	require.Equal(t, map[string]string{"log.level": "debug", "mqtt.rules": `["chat/{key}=chat","a,b/{key}=c"]`}, spec.Config)
	_, err = localSpec(nil, nil, rules)
	require.ErrorContains(t, err, "requires --listeners mqtt")
	_, err = localSpec([]string{"mqtt"}, []string{"mqtt.rules=[]"}, rules)
	require.ErrorContains(t, err, "either")
	_, err = localSpec([]string{"amqp"}, nil, nil)
	require.ErrorContains(t, err, "native, kafka and mqtt")
}

func TestALocalRestoreIsResumedOnlyByTheSameCommand(t *testing.T) {
	idle := filepath.Join(t.TempDir(), "idle")
	require.NoError(t, os.WriteFile(idle, []byte("#!/bin/sh\nexec sleep 60\n"), 0o700))
	spec := localcluster.Spec{Dir: t.TempDir(), Brokers: 1, Binary: idle, Config: map[string]string{"restore.url": "file:///a"}}
	_, err := localcluster.Up(canceled(), spec)
	require.ErrorContains(t, err, "the same command resumes it")
	_, err = localcluster.UpAgain(canceled(), spec)
	require.ErrorContains(t, err, "the same command resumes it")
	spec.Config["restore.url"] = "file:///b"
	_, err = localcluster.UpAgain(canceled(), spec)
	require.ErrorIs(t, err, localcluster.ErrNoCluster)
}
