package localcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/internal/xslices"
)

// UpAgain starts all brokers of a cluster of which none runs, as after a restart of the machine, and waits until all are ready: one
// alone would wait for a majority. It fails with ErrNoCluster if spec.Dir holds none, or one whose brokers were never ready, for instance
// because of a mistake in their configuration: that is removed, unless spec resumes its restore.
// The cluster is as it was: of spec only Dir, Config and the
// listeners count, and the last two must be unset or what the cluster has. If one broker fails to start, the others keep running.
func UpAgain(ctx context.Context, spec Spec) (*Cluster, error) {
	c, err := Open(spec.Dir)
	if err != nil {
		return nil, err
	}
	resumes := c.state.Untried && c.resumes(spec)
	if !resumes {
		if err := c.locked(c.removeUntried); err != nil {
			return nil, err
		}
	}
	if len(spec.Config) > 0 && !maps.Equal(spec.Config, c.state.Config) {
		return nil, fmt.Errorf("%s holds a cluster with another configuration: start it with no flag but --dir, or remove it with `local down`", c.dir)
	}
	if spec.Kafka && c.KafkaAddresses() == nil {
		return nil, fmt.Errorf("%s holds a cluster without Kafka listeners: start it without --listeners, or remove it with `local down`", c.dir)
	}
	if spec.MQTT && c.MQTTAddresses() == nil || spec.MQTTSecure && c.MQTTTLSAddresses() == nil {
		return nil, fmt.Errorf("%s holds a cluster without MQTT listeners: start it without --listeners, or remove it with `local down`", c.dir)
	}
	err = c.locked(func() error {
		if err := c.reload(); err != nil {
			return err
		}
		if c.running() {
			return fmt.Errorf("%s holds a cluster already: use `trunkline local start ID`, or `local down` to remove it", c.dir)
		}
		return c.launch(c.ids()...)
	})
	if err != nil {
		return nil, err
	}
	if err = c.waitAllReady(ctx, spec); err != nil && resumes {
		return nil, errors.Join(err, c.killAll())
	}
	return c, err
}

// removeUntried removes the cluster and fails with ErrNoCluster if none of its brokers runs or was ever ready. The lock file is held.
func (c *Cluster) removeUntried() error {
	if err := c.reload(); err != nil || !c.state.Untried || c.running() {
		return err
	}
	return errors.Join(ErrNoCluster, c.removeFiles())
}

// tried notes that a broker was ready.
func (c *Cluster) tried() error {
	c.mu.Lock()
	untried := c.state.Untried
	c.mu.Unlock()
	if !untried {
		return nil
	}
	return c.change(func() error {
		c.state.Untried = false
		return nil
	})
}

// running reports whether any broker runs.
func (c *Cluster) running() bool {
	return slices.ContainsFunc(c.Brokers(), func(b Broker) bool { return b.PID != 0 })
}

// ids returns the IDs of all brokers.
func (c *Cluster) ids() []int {
	return xslices.Map(c.Brokers(), func(b Broker) int { return b.ID })
}

func (c *Cluster) waitAllReady(ctx context.Context, spec Spec) error {
	if spec.Restores() {
		if err := c.awaitRestore(ctx, spec.OnProgress); err != nil {
			return err
		}
	}
	ids := c.ids()
	if c.KafkaAddresses() != nil || c.MQTTAddresses() != nil {
		// A broker is ready without its Kafka and MQTT listeners for as long as another founder is absent, so all are asked twice.
		ids = append(ids, ids...)
	}
	for _, id := range ids {
		if err := c.WaitReady(ctx, id); err != nil {
			return err
		}
	}
	return nil
}
