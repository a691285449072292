package disk

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// requirePowerCuts skips a test where disks cannot be mounted.
func requirePowerCuts(t *testing.T) {
	t.Helper()
	_, err := (&fault.Stage{}).Make(PowerCut)
	if err == nil {
		err = provePowerCut(t.Context(), t.TempDir())
	}
	var unavailable *fault.UnavailableError
	if errors.As(err, &unavailable) {
		t.Skip(err)
	}
	require.NoError(t, err)
}

func TestPowerCutLosesWhatWasNotSyncedAndNothingElse(t *testing.T) {
	requirePowerCuts(t)
}

// TestADiskIsFilledAgain: a broker that deletes what it has compacted makes room beside the ballast.
func TestADiskIsFilledAgain(t *testing.T) {
	requirePowerCuts(t)
	const leave, given = 16 << 20, 32 << 20
	r := RackOf(&fault.Stage{Images: t.TempDir(), ImageMB: 256})
	require.NoError(t, r.setup(t.Context(), &localcluster.Spec{Dir: t.TempDir(), Brokers: 1}))
	t.Cleanup(func() { require.NoError(t, r.cleanUp(false)) })
	dir := r.disks[1].dir
	log := filepath.Join(dir, "compacted")
	require.NoError(t, os.WriteFile(log, make([]byte, given), 0o600))
	filled := func() {
		require.NoError(t, fill(dir, leave))
		free, err := freeBytes(dir)
		require.NoError(t, err)
		require.InDelta(t, leave, free, 1<<20)
	}
	filled()
	require.NoError(t, os.Remove(log))
	free, err := freeBytes(dir)
	require.NoError(t, err)
	require.Greater(t, free, int64(given), "there is room again")
	filled()
	filled()
}

// Others may make mount namespaces while a disk is mounted, and copy it into them.
func TestPowerComesBackBesideOtherNamespaces(t *testing.T) {
	requirePowerCuts(t)
	d := mountIn(t, t.TempDir())
	other := exec.CommandContext(t.Context(), "cat")
	other.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS}
	stdin, err := other.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, other.Start())
	defer func() { require.NoError(t, errors.Join(stdin.Close(), other.Wait())) }()
	require.NoError(t, writeAndCut(t.Context(), d))
}

// mountIn mounts a small disk whose image lies in images.
func mountIn(t *testing.T, images string) *disk {
	t.Helper()
	d, err := makeDisk(t.Context(), filepath.Join(images, "broker-1.img"), t.TempDir(), 16<<20)
	require.NoError(t, err)
	require.NoError(t, d.mount(t.Context()))
	t.Cleanup(func() {
		if isMounted(t, d.dir) {
			require.NoError(t, d.unmount())
		}
	})
	return d
}

func isMounted(t *testing.T, dir string) bool {
	t.Helper()
	mounts, err := loopMounts()
	require.NoError(t, err)
	for _, m := range mounts {
		if m.dir == dir {
			return true
		}
	}
	return false
}

func TestReclaimUnmountsOnlyWhatDeadRunsLeft(t *testing.T) {
	requirePowerCuts(t)
	parent := t.TempDir()
	foreign := mountIn(t, t.TempDir())
	livingDir, lock, err := Claim(parent)
	require.NoError(t, err)
	defer lock.Close()
	living := mountIn(t, livingDir)
	deadDir, lock, err := Claim(parent)
	require.NoError(t, err)
	require.NoError(t, lock.Close())
	dead := mountIn(t, deadDir)

	done, err := Reclaim()
	require.NoError(t, err)
	require.Contains(t, done, dead.dir)
	require.False(t, isMounted(t, dead.dir))
	require.True(t, isMounted(t, living.dir))
	require.True(t, isMounted(t, foreign.dir))
	require.FileExists(t, dead.image, "data are not for us to remove")
	out, err := exec.CommandContext(t.Context(), "losetup", "-j", dead.image).Output()
	require.NoError(t, err)
	require.Empty(t, string(out), "the loop device is released")
}
