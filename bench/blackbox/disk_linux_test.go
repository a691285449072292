package blackbox

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

const mebibyte = 1 << 20

// smallVolume mounts a file system of its own for a test.
func smallVolume(t *testing.T, size int) string {
	dir := t.TempDir()
	if err := unix.Mount("none", dir, "tmpfs", 0, fmt.Sprint("size=", size)); err != nil {
		t.Skip("mounting needs root:", err)
	}
	t.Cleanup(func() { require.NoError(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

// relocate moves a directory of a stopped broker to a volume and leaves a symbolic link.
func relocate(t *testing.T, dir, volume string) {
	target := filepath.Join(volume, "moved")
	require.NoError(t, os.CopyFS(target, os.DirFS(dir)))
	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, os.Symlink(target, dir))
}

// publishMiB publishes so many MiB of incompressible records to the topic t as fast as it can, and calls each after every MiB.
func (e *env) publishMiB(t *testing.T, size int, each func()) {
	p, err := e.client.Producer(deadline(t, soon), "t", client.WithCompression(client.NoCompression))
	require.NoError(t, err)
	for range size {
		ctx := deadline(t, soon)
		for range 16 {
			value := make([]byte, mebibyte/16)
			_, _ = rand.Read(value)
			require.NoError(t, p.Send(ctx, client.Record{Value: value}, func(client.Receipt, error) {}))
		}
		each()
	}
	require.NoError(t, p.Close(deadline(t, soon)))
}

// du returns the space of a broker's partitions and bulk files, as du counts it. A file that is deleted before the end of the walk
// is left out: the sum would otherwise include files that never existed together.
func du(dataDir string) (bytes int64) {
	var paths []string
	_ = filepath.WalkDir(dataDir, func(path string, _ fs.DirEntry, _ error) error {
		if strings.Contains(path, "/partitions/") || strings.HasSuffix(path, ".bulk") {
			paths = append(paths, path)
		}
		return nil
	})
	seen := map[uint64]bool{}
	for _, path := range paths {
		var st unix.Stat_t
		if unix.Stat(path, &st) == nil && !seen[st.Ino] {
			seen[st.Ino], bytes = true, bytes+st.Blocks*512
		}
	}
	return bytes
}

func gaugeOf(t *testing.T, admin, name string) float64 {
	m := regexp.MustCompile(`(?m)^` + name + `\S* (\S+)$`).FindStringSubmatch(metricsOf(t, admin))
	require.NotNil(t, m, name)
	v, err := strconv.ParseFloat(m[1], 64)
	require.NoError(t, err)
	return v
}

// stopsForDisk starts a broker, which has to end by itself with a message about its disk.
func (e *env) stopsForDisk(t *testing.T, broker int, message string) {
	require.NoError(t, os.Truncate(e.Log(broker), 0))
	require.NoError(t, e.Spawn(broker))
	eventually(t, soon, func() error {
		if b, err := e.Broker(broker); err != nil || b.PID != 0 {
			return fmt.Errorf("broker %d still runs: %w", broker, err)
		}
		return nil
	})
	log, err := os.ReadFile(e.Log(broker))
	require.NoError(t, err)
	require.Contains(t, string(log), message)
	require.NotContains(t, string(log), "panic")
}

func TestEveryVolumeHasAReserve(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, dir := range []string{"partitions", "raft/host/*/journal"} {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			volume := smallVolume(t, 64*mebibyte)
			e := up(t, 1, map[string]string{"limits.disk_reserve": "32MiB"})
			e.createTopic(t, "t", 1, 1)
			require.NoError(t, e.Stop(deadline(t, soon), 1))
			found, _ := filepath.Glob(filepath.Join(e.dataDir(1), dir))
			require.Len(t, found, 1)
			relocate(t, found[0], volume)
			require.NoError(t, e.Start(deadline(t, soon), 1))

			ballast := filepath.Join(volume, "ballast")
			require.NoError(t, os.WriteFile(ballast, make([]byte, 40*mebibyte), 0o600))
			eventually(t, soon, func() error {
				if _, errs, _ := e.cli(t, "x\n", "pub", "t", "--timeout", "500ms"); !strings.Contains(errs, "disk_reserve") {
					return fmt.Errorf("the publish was not refused: %s", errs)
				}
				return nil
			})
			require.Less(t, gaugeOf(t, e.Brokers()[0].Admin, "trunkline_disk_free_bytes"), float64(32*mebibyte))
			health, _, _ := e.cli(t, "", "cluster", "health")
			require.Contains(t, health, "of 64 MiB free")

			require.NoError(t, e.Stop(deadline(t, soon), 1))
			require.NoError(t, os.WriteFile(ballast, make([]byte, 56*mebibyte), 0o600))
			e.stopsForDisk(t, 1, "disk full: "+found[0])
			require.NoError(t, os.Remove(ballast))
			require.NoError(t, e.Start(deadline(t, soon), 1))
			e.publishMiB(t, 1, func() {})
		})
	}
}

// A snapshot is written to raft/ and then to partitions/. A failed attempt frees its space again, so the check at the start cannot see it.
func TestSnapshotThatDoesNotFitStopsTheBrokerCleanly(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, dir := range []string{"raft", "partitions"} {
		t.Run(dir, func(t *testing.T) {
			volume := smallVolume(t, 16*mebibyte)
			e := up(t, 3, map[string]string{"limits.disk_reserve": "1MiB", "raft.compact_bytes": "1MiB"})
			e.createTopic(t, "t", 1, 3)
			require.NoError(t, e.Stop(deadline(t, soon), 3))
			relocate(t, filepath.Join(e.dataDir(3), dir), volume)
			e.publishMiB(t, 20, func() {})
			for range 2 {
				e.stopsForDisk(t, 3, "receiving a snapshot")
			}
			require.NoError(t, unix.Mount("none", volume, "tmpfs", unix.MS_REMOUNT, "size=128m"))
			require.NoError(t, e.Start(deadline(t, soon), 3))
			eventually(t, soon, func() error {
				b, _ := e.Broker(3)
				return atLeast(int(gaugeOf(t, b.Admin, "trunkline_fsm_snapshots_installed_total")), 1)
			})
		})
	}
}

func TestStoredQuotaBoundsTheDisk(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	e := up(t, 1, nil)
	quota := uint64(15 * mebibyte)
	token := e.identity(t, "acme", client.IdentityChange{
		Grant: []client.Rule{{Role: protocol.RoleManage, Topics: "*"}}, Quota: &client.QuotaChange{StoredBytes: &quota},
	})
	require.NoError(t, e.client.Admin().SwitchAccess(deadline(t, soon), true, false))
	acme := e.connect(t, client.WithToken(token)).Admin()
	small := client.TopicConfig{RetentionBytes: mebibyte, SegmentBytes: mebibyte}
	_, err := acme.CreateTopic(deadline(t, soon), "wide", client.TopicSpec{Partitions: 2, Replicas: 1, TopicConfig: small})
	require.ErrorContains(t, err, "could store")
	_, err = acme.CreateTopic(deadline(t, soon), "t", client.TopicSpec{Partitions: 1, Replicas: 1, TopicConfig: small})
	require.NoError(t, err)
	peak := int64(0)
	e.publishMiB(t, 64, func() { peak = max(peak, du(e.dataDir(1))) })
	require.Greater(t, peak, int64(mebibyte))
	require.LessOrEqual(t, peak, int64(quota))
}

func TestRestartsDoNotGrowTheRaftLog(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const limit = 4 * mebibyte
	e := up(t, 1, map[string]string{"raft.compact_bytes": "4MiB"})
	e.createTopic(t, "t", 1, 1)
	p, err := e.client.Producer(deadline(t, soon), "t")
	require.NoError(t, err)
	for n := range 300 { // small commits make the mean size of an entry misleading
		_, err := p.Publish(deadline(t, soon), client.Record{Value: numbered(n)})
		require.NoError(t, err)
	}
	for range 4 {
		require.NoError(t, e.Stop(deadline(t, soon), 1))
		require.NoError(t, e.Start(deadline(t, soon), 1))
		e.publishMiB(t, 3, func() {})
	}
	eventually(t, soon, func() error {
		if size := du(filepath.Join(e.dataDir(1), "raft")); size > 2*limit {
			return fmt.Errorf("the bulk files of the Raft log take %d bytes", size)
		}
		return nil
	})
}
