package fsm

import (
	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol/batch"
)

// Bulky reports whether a command is worth keeping where the Raft log writes it: it has bytesPerOp of batches for each of its
// operations. Each linked batch costs a reference and a read of its own, and whatever else the command holds stays on the disk with it.
func Bulky(cmd []byte, bytesPerOp int) bool {
	c, err := state.Parse(cmd)
	if err != nil || c.Ops == 0 {
		return false
	}
	appended := batchBytes(&c)
	return appended >= c.Ops*bytesPerOp && appended >= len(cmd)/2
}

// batchBytes consumes the operations of a command and returns the size of its batches.
func batchBytes(c *state.Command) (bytes int) {
	for o, _, ok := c.Next(); ok; o, _, ok = c.Next() {
		if o.IsAppend() {
			bytes += len(o.Payload())
		}
	}
	return bytes
}

// locate returns where an entry's command lies on the disk; without a name if it is not to be linked. An entry is applied only after it
// was saved here, so that what the Raft log has at its index is this entry.
func (a *applier) locate(e *sm.Entry) storefs.Extent {
	if disk, ok := a.m.cfg.Locate(e.Index); ok && disk.Length == int64(len(e.Cmd)) {
		return disk
	}
	return storefs.Extent{}
}

// link appends the batch b without writing it, if it lies at disk and the log can link that. It returns the stamped header.
func (a *applier) link(b []byte, h *batch.Header, leaderMs int64, disk storefs.Extent) (header []byte, ok bool, err error) {
	if disk.Name == "" {
		return nil, false, nil
	}
	header = a.scratch.head[:copy(a.scratch.head[:], b)]
	batch.Stamp(header, h.BaseOffset, h.Epoch, h.AppendTime)
	switch ok, err = a.log.Link(header, *h, leaderMs, disk); {
	case ok:
		a.m.cfg.Metrics.linkedBytes.Add(float64(len(b)))
	case err == nil:
		a.m.cfg.Metrics.unlinkable.Do(func() {
			a.m.cfg.Log.Warn("large batches are written twice, since a hard link failed: keep all of data_dir on one file system that has them",
				"from", disk.Name, "to", a.m.cfg.Dir)
		})
	}
	return header, ok, err
}
