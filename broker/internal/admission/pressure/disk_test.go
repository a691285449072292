package pressure

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

func TestDiskFloor(t *testing.T) {
	d := Disk{Dir: t.TempDir(), Reserve: 512 << 20, FullError: func(_ storefs.Volume, floor uint64) error { return fmt.Errorf("below %d", floor) }}
	require.NoError(t, d.require(storefs.Volume{Free: 128 << 20}, d.floor()))
	require.EqualError(t, d.require(storefs.Volume{Free: 128<<20 - 1}, d.floor()), "below 134217728")
	d.Reserve = 1 << 50 // more than any disk: the broker refuses publishes, but runs
	require.NoError(t, d.CheckStart())
	d.Dir = "/does/not/exist"
	require.ErrorContains(t, d.CheckStart(), "free space of /does/not/exist")
}

func TestTheReserveIsNeverUsedUp(t *testing.T) {
	const mib = 1 << 20
	d := Disk{Reserve: 512 * mib}
	free := uint64(500)
	d.setFree(free * mib)
	for free > 0 && d.TakeForOutput(mib) {
		free--
	}
	require.EqualValues(t, 192, free)
	for free > 0 && d.TakeForDeletion(mib) {
		free--
	}
	require.EqualValues(t, 160, free)
	require.True(t, d.Fits(16*mib))
	require.False(t, d.Fits(17*mib))
	require.True(t, d.Borrow(10*mib))
	d.setFree(free * mib)
	require.False(t, d.Borrow(10*mib), "the first compaction has yet to write")
	d.Return(10 * mib)
	require.False(t, d.Borrow(10*mib), "its output has not been measured")
	d.setFree(200 * mib)
	require.True(t, d.TakeForOutput(mib))
}
