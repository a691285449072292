package broker

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// tempDir is t.TempDir on the test's disk.
func tempDir(t *testing.T) string {
	if host.FS == storefs.OS {
		return t.TempDir()
	}
	host.dirs++
	dir := fmt.Sprint("/simulated-", host.dirs)
	require.NoError(t, errors.Join(host.FS.MkdirAll(dir), host.FS.SyncDir("/")))
	return dir
}

func writeFile(name string, data []byte) error {
	return storefs.ReplaceFile(host.FS, name, data, 0o600)
}

func loadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, certErr := host.FS.ReadAll(certFile)
	key, keyErr := host.FS.ReadAll(keyFile)
	pair, err := tls.X509KeyPair(cert, key)
	return pair, errors.Join(certErr, keyErr, err)
}

func requireMissing(t *testing.T, name string) {
	t.Helper()
	_, err := host.FS.Stat(name)
	require.ErrorIs(t, err, fs.ErrNotExist, name)
}

// walk visits everything below a directory, parents first. It skips what a running broker removes meanwhile.
func walk(dir string, visit func(path string, info fs.FileInfo)) {
	for _, path := range storefs.Glob(host.FS, dir, "*") {
		if info, err := host.FS.Stat(path); err == nil {
			visit(path, info)
			walk(path, visit)
		}
	}
}

// copyDir copies a directory of the test's disk to any file system.
func copyDir(t *testing.T, from string, target storefs.FS, to string) {
	require.NoError(t, target.MkdirAll(to))
	walk(from, func(path string, info fs.FileInfo) {
		copied := filepath.Join(to, strings.TrimPrefix(path, from))
		if info.IsDir() {
			require.NoError(t, target.MkdirAll(copied))
			return
		}
		data, err := host.FS.ReadAll(path)
		require.NoError(t, err)
		f, err := target.Create(copied)
		require.NoError(t, err)
		_, err = f.Write(data)
		require.NoError(t, errors.Join(err, f.Close()))
	})
}

// realCopy copies a directory to the real disk, which is the only one that package salvage reads.
func realCopy(t *testing.T, dir string) string {
	to := filepath.Join(t.TempDir(), filepath.Base(dir))
	copyDir(t, dir, storefs.OS, to)
	return to
}
