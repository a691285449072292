package broker

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/storefs"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// Free space is checked as often as a writer of fastestFill bytes per second could use it up, within these limits.
	minDiskCheck, maxDiskCheck = 50 * time.Millisecond, time.Second
	fastestFill                = 1 << 30
	// findVolumesEvery is how often new mounts and symbolic links are looked for. That reads the directories of all partitions.
	findVolumesEvery = 5 * time.Minute
	relieveTime      = 2 * time.Second // for handing leaderships over before a broker ends with a full disk
	// maxFloor bounds the floor, bytes.
	maxFloor = 128 << 20
	// headroom is what a start or a snapshot must leave free however small the reserve is, bytes. Without it the first write after
	// every restart would fail, and Dragonboat panics at that.
	headroom = 4 << 20
)

// DiskFullError says that so little disk is free that a broker does not run. What leaders elsewhere commit is written here too,
// whatever this broker refuses; a write that finds no room would end the process in the middle of it, and leave none to start again.
// So the broker stops, or does not start, while there is still some, and the others go on without it.
type DiskFullError struct {
	Dir         string
	Free, Floor uint64 // bytes
}

func (e *DiskFullError) Error() string {
	return fmt.Sprintf("disk full: %s has %v free, a broker does not run with less than %v: free or add disk and start it again; nothing is lost",
		e.Dir, Bytes(e.Free), Bytes(e.Floor))
}

// floor is the free space below which the broker stops.
func (b *Broker) floor() uint64 { return min(uint64(b.cfg.Limits.DiskReserve)/4, maxFloor) }

// requireFree returns a *DiskFullError if a volume has less free space than floor.
func requireFree(v storefs.Volume, floor uint64) error {
	if v.Free < floor {
		return &DiskFullError{Dir: v.Path, Free: v.Free, Floor: floor}
	}
	return nil
}

// findVolumes notes the file systems that the broker writes to. Other directories in data_dir are left out: a read-only mount of
// certificates has no free space, and needs none.
func (b *Broker) findVolumes() {
	dir := b.cfg.DataDir
	b.volumes.Store(new(append([]string{dir}, storefs.Volumes(filepath.Join(dir, "partitions"), filepath.Join(dir, "raft"))...)))
}

// fullestVolume returns the file system with the least free space. It alone decides, since a failed write to any of them is fatal.
func (b *Broker) fullestVolume() (storefs.Volume, error) {
	v, err := storefs.Fullest(*b.volumes.Load()...)
	if err != nil { // the path may have been removed with its partition
		b.findVolumes()
		return storefs.Fullest(*b.volumes.Load()...)
	}
	return v, nil
}

// checkDisk refuses to start on a full disk.
func (b *Broker) checkDisk(context.Context) error {
	b.findVolumes()
	v, err := b.fullestVolume()
	if err != nil {
		return fmt.Errorf("free disk of %s: %w", b.cfg.DataDir, err)
	}
	return requireFree(v, max(b.floor(), headroom))
}

// roomForSnapshot stops the broker if this many bytes of a received snapshot would take a volume below the floor. watchDisk cannot do
// that in time: a snapshot is installed at the speed of the disk.
func (b *Broker) roomForSnapshot(bytes uint64) error {
	v, err := b.fullestVolume()
	if err != nil {
		return nil //nolint:nilerr // watchDisk logs it, and the write may well succeed
	}
	if err = requireFree(v, max(b.floor(), headroom)+bytes); err != nil {
		if b.recovery.FreeSpace() {
			return b.roomForSnapshot(bytes)
		}
		b.fail(fmt.Errorf("receiving a snapshot, which needs room for two more copies of its partition: %w", err))
	}
	return err
}

// watchDisk refuses publishes while less than the reserve is free: a full disk would stop every partition. Leaderships go to brokers
// with room, where there is one. Below the floor the broker stops.
func (b *Broker) watchDisk() {
	gauge := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "trunkline_disk_free_bytes", Help: "Free bytes of the fullest file system that the broker writes to.",
	})
	b.reg.MustRegister(gauge)
	found := time.Now()
	var pause time.Duration
	for ; b.ctx.Err() == nil; wait.For(b.ctx, pause) {
		if time.Since(found) >= findVolumesEvery {
			b.findVolumes()
			found = time.Now()
		}
		v, err := b.fullestVolume()
		if err != nil {
			b.log.Warn("cannot determine free disk space", "error", err)
			pause = maxDiskCheck
			continue
		}
		gauge.Set(float64(v.Free))
		if err := requireFree(v, b.floor()); err != nil {
			last, cancel := context.WithTimeout(b.ctx, relieveTime)
			b.relieve(last, "the disk is full")
			cancel()
			b.fail(err)
			return
		}
		b.applyReserve(v)
		pause = max(minDiskCheck, maxDiskCheck*time.Duration(min(v.Free-b.floor(), fastestFill))/fastestFill)
	}
}

// applyReserve starts or stops refusing publishes. They are accepted again when an eighth more than the reserve is free, so that the
// state does not flap.
func (b *Broker) applyReserve(v storefs.Volume) {
	reserve, was := uint64(b.cfg.Limits.DiskReserve), b.short.Load()
	low := v.Free < reserve || was && v.Free < reserve+reserve/8
	b.short.Store(low)
	b.controller.SetDiskReserve(low) // each time: a replica that starts during a change can miss it
	if low == was {
		return
	}
	b.log.Warn("disk reserve", "refusing_publishes", low, "path", v.Path, "free_bytes", v.Free, "reserve_bytes", reserve)
	select { // a round of hand-overs may take long, and the disk must be watched meanwhile
	case b.wentShort <- struct{}{}:
	default:
	}
}

// relieve hands leaderships to brokers that are active and have room on their disks, once around.
func (b *Broker) relieve(ctx context.Context, why string) {
	if err := b.controller.Relieve(ctx); err != nil && b.ctx.Err() == nil {
		b.log.Warn("leadership transfer failed; retrying", "why", why, "error", err)
	}
}
