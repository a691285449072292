package model

import (
	"slices"
	"time"
)

// ParkTime is for how long a worker parks a key.
const ParkTime = 2 * time.Second

// MayHaveParkedKeys reports whether a topic may have had a parked key since a time. It cannot get more partitions then.
func (h *History) MayHaveParkedKeys(topic string, since time.Duration) bool {
	lasts := func(d *Delivery) bool {
		return d.Verdict == Parked && (since < d.To+ParkTime+Recovery || !h.Calm(Span{d.From, since}) || h.clocksDiffer())
	}
	return slices.ContainsFunc(h.Consumers, func(r *Consumer) bool { return r.Topic == topic && slices.ContainsFunc(r.Deliveries, lasts) })
}
