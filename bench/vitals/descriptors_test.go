package vitals

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/localcluster"
)

func TestUncachedFDs(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "partitions"), 0o700))
	create := func(name string) *os.File {
		f, err := os.Create(filepath.Join(dir, name))
		require.NoError(t, err)
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	segment, table, journal := create("partitions/1.log"), create("partitions/1.sst"), create("1.wal")

	base := uncachedWith(t)
	require.Equal(t, base, uncachedWith(t, segment, table))
	require.Equal(t, base+1, uncachedWith(t, segment, segment), "a file that is open twice")
	require.Equal(t, base+1, uncachedWith(t, journal), "a file of no partition")
	require.NoError(t, os.Remove(segment.Name()))
	require.Equal(t, base+1, uncachedWith(t, segment, table), "a deleted file")

	_, err := UncachedFDs(localcluster.Broker{ID: 3})
	require.ErrorContains(t, err, "broker 3")
}

// uncachedWith counts the descriptors of an idle process that has inherited the files.
func uncachedWith(t *testing.T, files ...*os.File) int64 {
	cmd := exec.CommandContext(t.Context(), "cat")
	cmd.ExtraFiles = files
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	// The echo shows that the process has loaded its libraries and closed their files.
	_, err = in.Write([]byte{0})
	require.NoError(t, err)
	_, err = out.Read(make([]byte, 1))
	require.NoError(t, err)

	n, err := UncachedFDs(localcluster.Broker{PID: cmd.Process.Pid})
	require.NoError(t, err)
	require.NoError(t, in.Close())
	require.NoError(t, cmd.Wait())
	return n
}
