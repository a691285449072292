package localcluster

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// idle is a Spec of brokers that only wait to be ended.
func idle(t *testing.T, brokers int) Spec {
	binary := filepath.Join(t.TempDir(), "idle")
	require.NoError(t, os.WriteFile(binary, []byte("#!/bin/sh\nexec sleep 60\n"), 0o700))
	return Spec{Dir: filepath.Join(t.TempDir(), "cluster"), Brokers: brokers, Binary: binary, Tied: true}
}

// made makes a cluster of which no broker runs.
func made(t *testing.T, spec Spec) *Cluster {
	c, err := prepare(spec)
	require.NoError(t, err)
	require.NoError(t, c.locked(func() error { return c.create(spec) }))
	return c
}

func down(t *testing.T, c *Cluster) {
	atOnce, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, c.Down(atOnce))
}

// TestBrokersStartOnce: whoever opened the cluster before somebody else started a broker starts no second process, and Down ends
// processes that it had not seen.
func TestBrokersStartOnce(t *testing.T) {
	first := made(t, idle(t, 2))
	second, err := Open(first.Dir())
	require.NoError(t, err)
	late, err := Open(first.Dir())
	require.NoError(t, err)
	require.NoError(t, first.Spawn(1))
	require.ErrorContains(t, second.Spawn(1), "runs already")
	require.ErrorContains(t, second.Remove(1), "still runs")
	_, err = UpAgain(t.Context(), Spec{Dir: first.Dir()})
	require.ErrorContains(t, err, "holds a cluster already")
	down(t, late)
	b, err := first.Broker(1)
	require.NoError(t, err)
	require.Zero(t, b.PID)
	require.NoDirExists(t, first.Dir())
}

// TestOneClusterInADirectory: of many that make a cluster in one directory at once, one does.
func TestOneClusterInADirectory(t *testing.T) {
	spec := idle(t, 1)
	var wg sync.WaitGroup
	errs := make(chan error, 8)
	var all []*Cluster
	for range cap(errs) { // all find the directory vacant
		c, err := prepare(spec)
		require.NoError(t, err)
		all = append(all, c)
	}
	for _, c := range all {
		wg.Go(func() { errs <- c.locked(func() error { return c.create(spec) }) })
	}
	wg.Wait()
	close(errs)
	created := 0
	for err := range errs {
		if err == nil {
			created++
			continue
		}
		require.ErrorContains(t, err, "holds a cluster already")
	}
	require.Equal(t, 1, created)
}

// TestAClusterThatNeverServedIsMadeAgain: after a typo in its configuration nobody should have to remove it first.
func TestAClusterThatNeverServedIsMadeAgain(t *testing.T) {
	spec := idle(t, 1)
	spec.Binary, spec.Config = "/bin/false", map[string]string{"log.levle": "debug"}
	_, err := Up(t.Context(), spec)
	require.Error(t, err)
	spec = Spec{Dir: spec.Dir, Brokers: 2, Binary: idle(t, 1).Binary, Config: map[string]string{"log.level": "debug"}}
	_, err = UpAgain(t.Context(), spec)
	require.ErrorIs(t, err, ErrNoCluster)
	c := made(t, spec)
	require.Len(t, c.Brokers(), 2)
	require.NoError(t, c.tried())
	_, err = UpAgain(t.Context(), Spec{Dir: spec.Dir, Config: map[string]string{"log.level": "info"}})
	require.ErrorContains(t, err, "another configuration", "what has served is kept")
	down(t, c)
}

// TestOthersFilesStay: a cluster in a directory that holds something else takes nothing of it.
func TestOthersFilesStay(t *testing.T) {
	spec := idle(t, 1)
	theirs := filepath.Join(spec.Dir, "thesis.txt")
	require.NoError(t, os.Mkdir(spec.Dir, 0o700))
	require.NoError(t, os.WriteFile(theirs, []byte("a year of work"), 0o600))
	down(t, made(t, spec))
	require.FileExists(t, theirs)
	left, err := os.ReadDir(spec.Dir)
	require.NoError(t, err)
	require.Len(t, left, 1)

	require.NoError(t, os.Mkdir(filepath.Join(spec.Dir, "broker-1"), 0o700))
	for _, name := range []string{"context.json", "pki", "lock", "broker-1/letter.txt"} {
		path := filepath.Join(spec.Dir, name)
		require.NoError(t, os.WriteFile(path, []byte("theirs"), 0o600))
		_, err := Up(t.Context(), spec)
		require.ErrorContains(t, err, "belongs to no local cluster")
		require.FileExists(t, path)
		require.NoError(t, os.Remove(path))
	}
}

// TestClientsTrustTheClustersAuthority, also if the cluster was given one.
func TestClientsTrustTheClustersAuthority(t *testing.T) {
	spec := idle(t, 1)
	spec.Config = map[string]string{"tls.ca": "/theirs/ca.pem"}
	c := made(t, spec)
	text, err := os.ReadFile(c.Context())
	require.NoError(t, err)
	require.Contains(t, string(text), `"ca": "/theirs/ca.pem"`)
	down(t, c)
}
