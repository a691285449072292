package archiver

import (
	"context"
	"errors"

	"github.com/trunkline/trunkline/internal/objectstore"
)

// pruneIfPermitted accepts credentials that cannot delete, because they protect the archive from an intruder on a broker.
func (c *coordinator) pruneIfPermitted(ctx context.Context, oldest uint64) error {
	err := c.cfg.Archive.Prune(ctx, oldest)
	if !errors.Is(err, objectstore.ErrDenied) {
		return err
	}
	if !c.keeps.Swap(true) {
		c.cfg.Log.Info("the brokers may not delete from the archive, so it grows until `trunkline archive prune` runs with credentials that may",
			"archive", c.cfg.Location)
	}
	return nil
}
