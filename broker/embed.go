package broker

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/broker/internal/meta"
)

// What follows is for what a program runs beside its broker.

// LeadsMetadata reports whether this broker leads the cluster's metadata, as far as it knows: for work that one broker does for all.
func (b *Broker) LeadsMetadata() bool {
	return !b.draining.Load() && b.members.Registered() && b.meta.Leader() == b.cfg.Broker
}

// AsksForToken reports whether a client that shows neither token nor certificate is refused for that. A program that finds this out by
// connecting is counted among the clients with a wrong token, of which health warns.
func (b *Broker) AsksForToken() bool { return b.backend.AsksForToken() }

// CheckLocalToken returns why a client with the context file of the data directory would be refused for its token, likewise without
// connecting.
func (b *Broker) CheckLocalToken() error {
	im := b.meta.Image()
	known := slices.ContainsFunc(im.Access.Records, func(r *access.Record) bool { return r.Name == access.Local(b.cfg.Broker) })
	switch {
	case known || b.cfg.Auth.TokensFile == "" && !im.Access.On:
		return nil
	case im.Level < meta.LevelAccessControl:
		return fmt.Errorf("the token in data_dir counts from level %d on, and the cluster is at level %d: see `trunkline cluster finalize`", meta.LevelAccessControl, im.Level)
	}
	return errors.New("the cluster does not know the token in data_dir yet")
}

// Logger returns where the broker logs.
func (b *Broker) Logger() *slog.Logger { return b.log }

// Registerer returns where the broker's metrics are registered. What others add is taken back by Close.
func (b *Broker) Registerer() prometheus.Registerer { return b.reg }
