package broker

import (
	"time"

	"github.com/trunkline/trunkline/broker/internal/admission/fairshare"
	"github.com/trunkline/trunkline/broker/internal/admission/overload"
	"github.com/trunkline/trunkline/protocol/wire"
)

// busyDisk is how long a write to the Raft log must have been in progress for the disk to count as scarce.
const busyDisk = 2 * time.Millisecond

// overloadConfig connects admission to the rest of the broker.
func (b *Broker) overloadConfig() overload.Config {
	return overload.Config{Scarce: b.scarceResource, Pacer: b.shares}
}

// newShares returns the scheduler of the guaranteed shares. It must not run before the backend exists.
func (b *Broker) newShares() *fairshare.Scheduler {
	return fairshare.New(fairshare.Config{
		Logs: b.controller.Logs, Log: b.controller.Log,
		Overloaded: func() bool { return b.backend.Admission().Saturated() }, Registerer: b.reg,
	})
}

// scarceResource names what the broker is short of at the moment. Processors come first, because writes also take long
// if their goroutines cannot run.
func (b *Broker) scarceResource() string {
	switch {
	case b.cpu.InDemand() || b.cpu.Saturated():
		return wire.CauseProcessor
	case b.node.StalledFor() > busyDisk:
		return wire.CauseDisk
	}
	return ""
}
