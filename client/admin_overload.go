package client

import (
	"time"

	"github.com/trunkline/trunkline/protocol/wire"
)

// OverloadStatus describes a broker that is offered more than it can append.
type OverloadStatus struct {
	// Cause is "queue", "memory", "disk" or "processor". It is "reader" or "replica" while the broker only paces some
	// publishers so that one of those catches up. Later releases may add others.
	Cause    string
	Duration time.Duration // how long the overload has lasted
	// Class is the threshold. More urgent classes are not affected, and less urgent ones get only a trickle.
	Class uint8
	// ReducePercent is the reduction of Class. It is 0 while Class is slowed only by back-pressure.
	ReducePercent uint8
	Delay         time.Duration // the standing queueing delay
	// HeldBack lists at most 100 of HeldBackTotal entries, longest wait first.
	HeldBack      []HeldBack
	HeldBackTotal int
}

// HeldBack counts the publishes of one account and class that have waited in a broker since its overload began. It
// does not include what clients have delayed or failed themselves.
type HeldBack struct {
	Account string // the identity whose quota the publishers share; empty for clients without one
	Class   uint8
	Bytes   uint64
	Wait    time.Duration // summed over the batches
}

func overloadStatusOf(w *wire.OverloadStatus) *OverloadStatus {
	if w == nil {
		return nil
	}
	s := &OverloadStatus{
		Cause: w.Cause, Duration: time.Duration(w.SinceMillis) * time.Millisecond, Class: w.Class, ReducePercent: w.ReducePercent,
		Delay: time.Duration(w.DelayMicros) * time.Microsecond, HeldBackTotal: int(w.HeldBackTotal),
	}
	for _, h := range w.HeldBack {
		s.HeldBack = append(s.HeldBack, HeldBack{h.Account, h.Class, h.Bytes, time.Duration(h.WaitMillis) * time.Millisecond})
	}
	return s
}
