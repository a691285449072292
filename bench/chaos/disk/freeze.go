package disk

import (
	"context"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const (
	// probe is what a frozen disk must not take.
	probe     = ".chaos-probe"
	probeWait = 200 * time.Millisecond
)

// diskFreeze freezes the victims' file systems: every write hangs and none fails.
type diskFreeze struct {
	*Rack
	*fault.Tally
	frozen map[int]*atomic.Bool // by victim: a write was finished
}

var freezeKind = fault.Kind{Name: "diskfreeze", Traits: fault.Disks, New: func(s *fault.Stage) fault.Fault {
	return &diskFreeze{Rack: RackOf(s), Tally: s.Tally("")}
}}

func (f *diskFreeze) Inject(ctx context.Context, _ *localcluster.Cluster, victims []int) error {
	f.frozen = map[int]*atomic.Bool{}
	for _, id := range victims {
		dir := f.disks[id].dir
		if err := command(ctx, "fsfreeze", "--freeze", dir); err != nil {
			return err
		}
		f.disks[id].frozen = true
		done := new(atomic.Bool)
		f.frozen[id] = done
		go func() { // ends when the disk thaws, which Recover and every way of unmounting see to
			_ = write(filepath.Join(dir, probe), []byte("frozen"), true) // only that it waits matters
			done.Store(true)
		}()
	}
	return testbed.Sleep(ctx, probeWait)
}

func (f *diskFreeze) Prove(_ context.Context, _ *localcluster.Cluster, victims []int) error {
	for _, id := range victims {
		if f.frozen[id].Load() {
			return fmt.Errorf("broker %d: its frozen disk was written to", id)
		}
		f.Count("frozen_writes", 1)
	}
	return nil
}

func (f *diskFreeze) Recover(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	for _, id := range victims {
		if err := f.disks[id].thaw(ctx); err != nil {
			return err
		}
		if err := startIfGone(c, id); err != nil { // it may have given up
			return err
		}
	}
	return nil
}
