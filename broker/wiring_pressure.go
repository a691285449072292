package broker

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/broker/internal/admission/pressure"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/wait"
)

// fullDiskHandover is how long a broker with a full disk spends on transferring leaderships before it stops.
const fullDiskHandover = 2 * time.Second

// DiskFullError reports that a broker has stopped, or has refused to start, because too little disk space is free.
//
// Refusing publishes is not enough, because a broker also stores what leaders on other brokers commit. A write that
// found no space would end the process midway and leave no room to start again. The broker therefore stops while some
// space is left, and the cluster continues without it.
type DiskFullError struct {
	Dir         string // a path on the file system that is full
	Free, Floor uint64 // bytes available and bytes required
}

func (e *DiskFullError) Error() string {
	return fmt.Sprintf("disk full: %s has %v free, but a broker needs at least %v: free or add disk space and restart the broker; no data was lost",
		e.Dir, Bytes(e.Free), Bytes(e.Floor))
}

// checkDisk refuses to start on a full disk.
func (b *Broker) checkDisk(context.Context) error {
	b.disk = b.cfg.newDisk(b.cfg.DataDir)
	b.disk.Log = b.log
	return b.disk.CheckStart()
}

func (c *Config) newDisk(dir string) *pressure.Disk {
	return &pressure.Disk{
		FS: c.machine.FS, Dir: dir, Reserve: uint64(c.Limits.DiskReserve),
		FullError: func(v storefs.Volume, floor uint64) error {
			return &DiskFullError{Dir: v.Path, Free: v.Free, Floor: floor}
		},
	}
}

// watchDisk refuses publishes and gives up leaderships while the disk is low, and stops the broker when it is full.
func (b *Broker) watchDisk() {
	err := b.disk.Run(b.ctx, b.reg, func(low, changed bool) {
		if changed {
			b.controller.SetDiskReserve(low)
			wait.Signal(b.diskChanged)
		}
	})
	if err != nil {
		ctx, cancel := context.WithTimeout(b.ctx, fullDiskHandover)
		defer cancel()
		b.shedLeaderships(ctx, "the disk is full")
		b.fail(err)
	}
}

// roomForSnapshot stops the broker if there is no room for this many bytes of a received snapshot.
func (b *Broker) roomForSnapshot(bytes uint64) error {
	err := b.disk.CheckWrite(bytes)
	for err != nil && b.recovery.FreeSpace() {
		err = b.disk.CheckWrite(bytes)
	}
	if err != nil {
		b.fail(fmt.Errorf("receiving a snapshot needs room for two more copies of its partition: %w", err))
	}
	return err
}

// diskStalls reports whether a write to the Raft log is taking so long that this broker should lead nothing. The limit
// is higher while the broker waits for processors, because a slow write then says little about the disk.
func (b *Broker) diskStalls() bool {
	limit := stalledDisk
	if b.cpu.Busy() {
		limit *= 3
	}
	return b.node.StalledFor() > limit
}
