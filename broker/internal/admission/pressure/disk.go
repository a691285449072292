package pressure

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// Free space is checked as often as a writer of fastestFill bytes per second could use it up, within these limits.
	minDiskCheck, maxDiskCheck = 50 * time.Millisecond, time.Second
	fastestFill                = 1 << 30
	// findVolumesEvery is how often to look for new mounts and symbolic links, which reads every partition's directory.
	findVolumesEvery = 5 * time.Minute
	// maxFloor bounds the floor, in bytes.
	maxFloor = 128 << 20
	// headroom is how many bytes a start or a snapshot must leave free, however small the reserve is. Without it the
	// first write after every restart would fail, which makes Dragonboat panic.
	headroom = 4 << 20
)

// Disk watches the free space of a data directory. Below the reserve the broker refuses publishes, because a full disk
// would stop every partition. Below the floor, which is a quarter of the reserve, it stops.
//
// Set the exported fields before use. A Disk is safe for concurrent use.
type Disk struct {
	FS      storefs.FS // default: storefs.OS
	Dir     string
	Reserve uint64 // bytes
	// FullError returns the error for a volume that has less than floor bytes free.
	FullError func(v storefs.Volume, floor uint64) error
	Log       *slog.Logger

	volumes  atomic.Pointer[[]string] // a path on each file system that the broker writes to
	low      atomic.Bool
	spare    atomic.Int64 // bytes above the floor at the last measurement, less those taken since
	borrowed atomic.Int64 // see Borrow
}

// Low reports whether free space is below the reserve.
func (d *Disk) Low() bool { return d.low.Load() }

func (d *Disk) floor() uint64 { return min(d.Reserve/4, maxFloor) }

// The following methods share out the space between the reserve and the floor. They never block, and stop short of the
// floor, so that emptying a disk cannot stop the broker.

// Fits reports whether there is room for a file that the broker can do without. It ignores what is borrowed.
func (d *Disk) Fits(bytes uint64) bool { return d.spare.Load() >= int64(bytes+d.floor()/8) }

// Borrow sets room aside for the output of a compaction, and reports whether it could. Many partitions may begin one
// before any has written a byte. After a success, the caller must call Return.
func (d *Disk) Borrow(bytes uint64) bool {
	ok := d.Fits(uint64(d.borrowed.Add(int64(bytes))))
	if !ok {
		d.borrowed.Add(-int64(bytes))
	}
	return ok
}

// Return undoes Borrow, but counts the bytes as written until the next measurement.
func (d *Disk) Return(bytes uint64) {
	d.spare.Add(-int64(bytes))
	d.borrowed.Add(-int64(bytes))
}

// TakeForDeletion reports whether there is room for tombstones, and counts them until the next measurement.
func (d *Disk) TakeForDeletion(bytes uint64) bool { return d.take(bytes, d.floor()/4) }

// TakeForOutput is TakeForDeletion for receipts, dead letters and forwards. Those may take more than they free, so
// they leave room for deletions.
func (d *Disk) TakeForOutput(bytes uint64) bool { return d.take(bytes, d.floor()/2) }

func (d *Disk) take(bytes, keep uint64) bool {
	for spare := d.spare.Load(); spare-d.borrowed.Load() >= int64(bytes+keep); spare = d.spare.Load() {
		if d.spare.CompareAndSwap(spare, spare-int64(bytes)) {
			return true
		}
	}
	return false
}

func (d *Disk) setFree(bytes uint64) {
	d.spare.Store(int64(min(bytes, math.MaxInt64)) - int64(d.floor()))
}

func (d *Disk) require(v storefs.Volume, floor uint64) error {
	if v.Free < floor {
		return d.FullError(v, floor)
	}
	return nil
}

func (d *Disk) fs() storefs.FS { return cmp.Or(d.FS, storefs.OS) }

// findVolumes ignores other subdirectories: a read-only mount of certificates has no free space and needs none.
func (d *Disk) findVolumes() {
	below := storefs.Volumes(d.fs(), filepath.Join(d.Dir, "partitions"), filepath.Join(d.Dir, "raft"))
	d.volumes.Store(new(append([]string{d.Dir}, below...)))
}

// Fullest returns the file system with the least free space. It alone matters, since a failed write to any is fatal.
func (d *Disk) Fullest() (storefs.Volume, error) {
	v, err := storefs.Fullest(d.fs(), *d.volumes.Load()...)
	if err != nil { // the path may have been removed with its partition
		d.findVolumes()
		return storefs.Fullest(d.fs(), *d.volumes.Load()...)
	}
	return v, nil
}

// CheckStart returns an error if the disk is too full to start a broker. Call it before the methods that measure.
func (d *Disk) CheckStart() error {
	d.findVolumes()
	v, err := d.Fullest()
	if err != nil {
		return fmt.Errorf("cannot determine the free space of %s: %w", d.Dir, err)
	}
	d.setFree(v.Free)
	return d.require(v, max(d.floor(), headroom))
}

// CheckWrite returns an error if writing this many bytes would take a volume below the floor. It is for writes that are
// too fast for Run to notice in time, such as installing a snapshot.
func (d *Disk) CheckWrite(bytes uint64) error {
	v, err := d.Fullest()
	if err != nil {
		return nil //nolint:nilerr // Run logs it, and the write may well succeed
	}
	return d.require(v, max(d.floor(), headroom)+bytes)
}

// Run measures until ctx is done, or returns an error when free space falls below the floor. After each measurement it
// calls report, which must not block, with the result of Low and whether that has just changed.
func (d *Disk) Run(ctx context.Context, reg prometheus.Registerer, report func(low, changed bool)) error {
	gauge := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "trunkline_disk_free_bytes", Help: "Free bytes of the fullest file system that the broker writes to.",
	})
	reg.MustRegister(gauge)
	found := time.Now()
	for ctx.Err() == nil {
		if time.Since(found) >= findVolumesEvery {
			d.findVolumes()
			found = time.Now()
		}
		v, err := d.Fullest()
		if err != nil {
			d.Log.Warn("cannot determine free disk space", "error", err)
			wait.For(ctx, maxDiskCheck)
			continue
		}
		d.setFree(v.Free)
		gauge.Set(float64(v.Free))
		if err := d.require(v, d.floor()); err != nil {
			return err
		}
		// Recovering takes an eighth more than the reserve, so that the state does not flap.
		low := v.Free < d.Reserve || d.Low() && v.Free < d.Reserve+d.Reserve/8
		changed := d.low.Swap(low) != low
		report(low, changed)
		if changed {
			d.Log.Warn("disk reserve", "refusing_publishes", low, "path", v.Path, "free_bytes", v.Free, "reserve_bytes", d.Reserve)
		}
		wait.For(ctx, max(minDiskCheck, maxDiskCheck*time.Duration(min(v.Free-d.floor(), fastestFill))/fastestFill))
	}
	return nil
}
