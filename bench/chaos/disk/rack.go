package disk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// Rack is a disk of its own for each broker: an ext4 image, mounted where the broker keeps its data. It belongs to the goroutine of the run.
type Rack struct {
	stage *fault.Stage
	dir   string // of the images; "": not set up
	lock  *os.File
	disks map[int]*disk
}

// RackOf returns the one that all faults of a run share.
func RackOf(s *fault.Stage) *Rack {
	return fault.Shared(s, func(s *fault.Stage) *Rack {
		r := &Rack{stage: s}
		s.Require(mountable())
		s.Prepare(r.setup)
		s.Defer(r.cleanUp)
		return r
	})
}

// mountable returns an error where disks cannot be mounted.
func mountable() error {
	if os.Geteuid() != 0 {
		return errors.New("mounting needs root")
	}
	for _, tool := range []string{"mkfs.ext4", "mount", "fsfreeze"} {
		if _, err := exec.LookPath(tool); err != nil {
			return err
		}
	}
	if _, err := os.Stat("/dev/loop-control"); err != nil {
		return fmt.Errorf("no loop devices: %w", err)
	}
	return nil
}

// setup makes and mounts the disks of the cluster that will be made, and shows that a power cut loses what it should.
func (r *Rack) setup(ctx context.Context, spec *localcluster.Spec) error {
	var err error
	if r.dir, r.lock, err = Claim(r.stage.Images); err != nil {
		return err
	}
	if err := provePowerCut(ctx, r.dir); err != nil {
		return err
	}
	r.disks = map[int]*disk{}
	for id := 1; id <= spec.Brokers; id++ {
		data := fault.Data(spec.Dir, id)
		if err := os.MkdirAll(data, 0o700); err != nil {
			return fmt.Errorf("broker %d: %w", id, err)
		}
		d, err := makeDisk(ctx, filepath.Join(r.dir, fmt.Sprintf("broker-%d.img", id)), data, int64(r.stage.ImageMB)<<20)
		if err != nil {
			return err
		}
		r.disks[id] = d
		if err := d.mount(ctx); err != nil {
			return err
		}
		if err := os.Remove(filepath.Join(data, "lost+found")); err != nil {
			return fmt.Errorf("broker %d: %w", id, err)
		}
	}
	return nil
}

// cleanUp unmounts everything and, unless the data are to be kept, removes the images. No broker runs.
func (r *Rack) cleanUp(keep bool) error {
	if r.dir == "" {
		return nil
	}
	var errs []error
	for _, id := range fault.FirstIDs(len(r.disks)) {
		d := r.disks[id]
		if keep {
			r.stage.Say("broker %d's data: mount -o ro,loop %s DIR", id, d.image)
		}
		errs = append(errs, d.unmount())
	}
	if err := errors.Join(errs...); !keep && err == nil {
		errs = append(errs, os.RemoveAll(r.dir))
	}
	return errors.Join(append(errs, r.lock.Close())...)
}
