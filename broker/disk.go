package broker

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/storefs"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	diskCheck   = time.Second
	relieveTime = 2 * time.Second // for handing leaderships over before a broker ends with a full disk
	// maxFloor bounds the floor, bytes.
	maxFloor = 128 << 20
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

// roomToRun returns a *DiskFullError below the floor: a quarter of limits.disk_reserve, at most maxFloor.
func (b *Broker) roomToRun(free uint64) error {
	if floor := min(uint64(b.cfg.Limits.DiskReserve)/4, maxFloor); free < floor {
		return &DiskFullError{Dir: b.cfg.DataDir, Free: free, Floor: floor}
	}
	return nil
}

// checkDisk refuses to start on a full disk.
func (b *Broker) checkDisk(context.Context) error {
	free, err := storefs.FreeBytes(b.cfg.DataDir)
	if err != nil {
		return fmt.Errorf("free disk of %s: %w", b.cfg.DataDir, err)
	}
	return b.roomToRun(free)
}

// watchDisk refuses publishes while less than the reserve is free: a full disk would stop every partition. Leaderships go to brokers
// with room, where there is one. It takes publishes again when an eighth more than the reserve is free, so that it does not flap.
// Below the floor the broker stops.
func (b *Broker) watchDisk() {
	gauge := prometheus.NewGauge(prometheus.GaugeOpts{Name: "trunkline_disk_free_bytes", Help: "Free bytes of the data directory's file system."})
	b.reg.MustRegister(gauge)
	low := false
	reserve := uint64(b.cfg.Limits.DiskReserve)
	for ; b.ctx.Err() == nil; wait.For(b.ctx, diskCheck) {
		free, err := storefs.FreeBytes(b.cfg.DataDir)
		if err != nil {
			b.log.Warn("cannot determine free disk space", "error", err)
			continue
		}
		gauge.Set(float64(free))
		if err := b.roomToRun(free); err != nil {
			last, cancel := context.WithTimeout(b.ctx, relieveTime)
			b.relieve(last, "the disk is full")
			cancel()
			b.fail(err)
			return
		}
		if now := free < reserve || (low && free < reserve+reserve/8); now != low {
			low = now
			b.log.Warn("disk reserve", "refusing_publishes", low, "free_bytes", free, "reserve_bytes", reserve)
		}
		b.short.Store(low)
		b.controller.SetDiskReserve(low)
		if low {
			select { // a round of hand-overs may take long, and the disk must be watched meanwhile
			case b.wentShort <- struct{}{}:
			default:
			}
		}
	}
}

// relieve hands leaderships to brokers that are active and have room on their disks, once around.
func (b *Broker) relieve(ctx context.Context, why string) {
	if err := b.controller.Relieve(ctx); err != nil && b.ctx.Err() == nil {
		b.log.Warn("leadership transfer failed; retrying", "why", why, "error", err)
	}
}
