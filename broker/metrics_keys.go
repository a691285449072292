package broker

import (
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/metric"
)

// registerKeyMetrics reports the key indexes of the partitions that this broker leads, so that the sum over all brokers
// counts each key once.
func (b *Broker) registerKeyMetrics() {
	set := &metric.Set{Prefix: "trunkline_partition_"}
	total := func(name, help string, of func(keyindex.Summary) uint64) {
		set.GaugeFunc(name, help, func() (sum float64) {
			for _, p := range b.controller.All() {
				if !p.FSM().Compacted() {
					continue
				}
				if _, _, leads := p.Leading(); leads {
					sum += float64(of(p.FSM().KeySummary()))
				}
			}
			for s := range b.controller.AllSleeping(true) {
				if s.Leader == b.cfg.Broker && s.Keys != nil {
					sum += float64(of(*s.Keys))
				}
			}
			return sum
		})
	}
	total("keys", "Keys that have a value, in the compacted partitions that this broker leads.", func(s keyindex.Summary) uint64 { return s.Keys })
	total("key_bytes", "Size of the latest records in the compacted partitions led here.", func(s keyindex.Summary) uint64 { return s.Bytes })
	total("tombstones", "Deleted keys that the compacted partitions led here remember.", func(s keyindex.Summary) uint64 { return s.Tombstones })
	total("leases", "Leases in the compacted partitions led here.", func(s keyindex.Summary) uint64 { return s.Leases })
	set.Register(b.reg)
}
