package disk

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// canary is written to a victim's disk just before the cut, and must be gone after it.
const canary = ".chaos-canary"

// PowerCut takes the power from brokers: each keeps its data on a disk of its own, which loses what was not synced. See Rack.CutPower.
var PowerCut = fault.Kind{Name: "powercut", Traits: fault.Disks, New: func(s *fault.Stage) fault.Fault { return &powerCut{Rack: RackOf(s)} }}

type powerCut struct {
	fault.Kill // recovers
	*Rack
}

func (p *powerCut) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	return p.CutPower(ctx, c, victims)
}

func (p *powerCut) Prove(ctx context.Context, _ *localcluster.Cluster, victims []int) error {
	return p.ProveCut(ctx, victims)
}

// CutPower takes the power from processes and their disks, and ProveCut gives the disks back:
//
//	running --SIGSTOP--> stopped --canary, EXT4_IOC_SHUTDOWN--> without disk --SIGKILL, unmount--> off --mount--> disk back --> started
//
// A process is stopped first so that it does not see, and cannot answer for, its disk's end.
func (r *Rack) CutPower(ctx context.Context, c fault.Processes, victims []int) error {
	if err := fault.Each(victims, func(id int) error { return fault.Freeze(ctx, c, id) }); err != nil {
		return err
	}
	err := fault.Each(victims, func(id int) error {
		d := r.disks[id]
		return errors.Join(write(filepath.Join(d.dir, canary), []byte("not synced"), false), d.cut())
	})
	return errors.Join(err, fault.Each(victims, func(id int) error {
		return errors.Join(c.Kill(ctx, id), r.disks[id].unmount())
	}))
}

// ProveCut mounts the disks again and shows that what was not synced is gone.
func (r *Rack) ProveCut(ctx context.Context, victims []int) error {
	return fault.Each(victims, func(id int) error {
		d := r.disks[id]
		if err := d.mount(ctx); err != nil {
			return err
		}
		left, err := survived(filepath.Join(d.dir, canary))
		if err != nil {
			return fmt.Errorf("broker %d: %w", id, err)
		}
		if left {
			return fmt.Errorf("broker %d: what was not synced survived the power cut", id)
		}
		return nil
	})
}
