package backend

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A key filter counts as its text plus filterOverhead, once for each stream that has it, on the broker that serves the
// stream and on one that relays it. The serving broker needs about three times as much memory.
const (
	filterOverhead       = 128
	maxConnFilterBytes   = 32 << 20 // 10 000 watches of 16 partitions, with up to 64 bytes of text
	maxBrokerFilterBytes = 64 << 20
)

// reserveFilters counts the filters of a stream against the limits until the grant is closed.
func (g *Grant[T]) reserveFilters(keys *wire.KeySelection) error {
	if keys == nil {
		return nil
	}
	for _, f := range keys.Filters {
		g.filterBytes += int64(len(f.Text) + filterOverhead)
	}
	switch conn, broker := g.p.countFilters(g.filterBytes); {
	case len(keys.Filters) == 0:
	case conn > maxConnFilterBytes:
		return protocol.Errorf(protocol.CodeLimitExceeded, "the key filters of this connection exceed %d MiB, where each counts as its "+
			"text plus %d bytes for every partition: use prefixes or patterns, or more clients", maxConnFilterBytes>>20, filterOverhead)
	case broker > maxBrokerFilterBytes:
		return protocol.Errorf(protocol.CodeOverloaded, "the key filters of all clients of this broker exceed %d MiB", maxBrokerFilterBytes>>20)
	}
	return nil
}

// countFilters adds to the sizes of the connection's and the broker's filters, and returns them.
func (p *Principal) countFilters(bytes int64) (conn, broker int64) {
	return p.filterBytes.Add(bytes), p.b.filterBytes.Add(bytes)
}
