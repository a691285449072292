package controller

import (
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol"
)

// adoptParallel is how many directories Adopt syncs at a time.
const adoptParallel = 16

// Adopt durably marks restored directories as the replicas that an image places on this broker. It is for use before the
// controller starts. Of cfg it uses Self, Dir, DirID and FS.
func Adopt(cfg Config, im *meta.Image) error {
	cfg = cfg.withDefaults()
	dirs := directory{fs: cfg.FS, root: cfg.Dir, self: cfg.Self, id: cfg.DirID}
	var group errgroup.Group
	group.SetLimit(adoptParallel)
	for _, t := range im.Topics() {
		for i := range t.Partitions {
			if s := newSpec(t, protocol.Partition(i), cfg.Self); s != nil {
				group.Go(func() error { return dirs.adopt(s) })
			}
		}
	}
	if err := group.Wait(); err != nil {
		return err
	}
	_, err := dirs.scan() // It syncs the root.
	return err
}

func (d *directory) adopt(s *spec) error {
	if err := d.fs.RemoveAll(d.mark(s.shard)); err != nil { // An earlier timeline may have been removing the replica.
		return err
	}
	if err := d.write(filepath.Join(d.path(s.shard), identityFile), d.identity(s)); err != nil {
		return err
	}
	return d.fs.SyncDir(d.path(s.shard))
}
