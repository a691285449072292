package backend

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A key filter counts as its text plus filterOverhead, once for each stream that has it, on the broker that serves the
// stream and on one that relays it. The serving broker needs about filterMemoryFactor times as much memory.
const (
	filterOverhead     = 128
	filterMemoryFactor = 3
	maxConnFilterBytes = 32 << 20 // 10 000 watches of 16 partitions, with up to 64 bytes of text
)

// reserveFilters counts the filters of a stream against the limits until the grant is closed.
func (g *Grant[T]) reserveFilters(keys *wire.KeySelection) (err error) {
	if keys == nil || len(keys.Filters) == 0 {
		return nil
	}
	var bytes int64
	for _, f := range keys.Filters {
		bytes += int64(len(f.Text) + filterOverhead)
	}
	switch {
	case g.p.filterBytes.Add(bytes) > maxConnFilterBytes:
		err = protocol.Errorf(protocol.CodeLimitExceeded, "the key filters of this connection exceed %d MiB, where each counts as its "+
			"text plus %d bytes for every partition: use prefixes or patterns, or more clients", maxConnFilterBytes>>20, filterOverhead)
	case !g.p.b.cfg.Budgets.Filters.TryAcquire(g.p.Holder(), filterMemoryFactor*int(bytes)):
		err = protocol.Errorf(protocol.CodeOverloaded, "the client's key filters exceed its share of this broker's memory")
	default:
		g.filterBytes += bytes
		return nil
	}
	g.p.filterBytes.Add(-bytes)
	return err
}

func (p *Principal) releaseFilters(bytes int64) {
	p.filterBytes.Add(-bytes)
	p.b.cfg.Budgets.Filters.Release(p.Holder(), filterMemoryFactor*int(bytes))
}
