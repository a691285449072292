package archive

import (
	"sort"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// offsetMap translates the offsets of an exported partition into those of its import. It lists the ranges that have
// records, in order.
type offsetMap []offsetRange

type offsetRange struct {
	from, to protocol.Offset
	below    protocol.Offset // the number of records before from
}

func (m *offsetMap) add(from, to protocol.Offset) {
	if n := len(*m); n > 0 && (*m)[n-1].to == from {
		(*m)[n-1].to = to
		return
	}
	*m = append(*m, offsetRange{from, to, m.rank(from)})
}

// rank returns the number of exported records below an offset.
func (m offsetMap) rank(o protocol.Offset) protocol.Offset {
	i := sort.Search(len(m), func(i int) bool { return m[i].from > o })
	if i == 0 {
		return 0
	}
	r := m[i-1]
	return r.below + min(o, r.to) - r.from
}

// offsetMap reads the file of a partition, passes each record to visit, and returns the translation of their offsets.
func (m *Manifest) offsetMap(dir string, p *Partition, visit func(protocol.Offset, *batch.Record)) (offsetMap, error) {
	var offsets offsetMap
	err := m.eachBatch(dir, p, 0, func(b []byte, _ uint64) error {
		it, err := batch.Records(b, batch.ReadOptions{Checked: true})
		if err != nil {
			return err
		}
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			offsets.add(it.Offset(), it.Offset()+1)
			visit(it.Offset(), &r)
		}
		return it.Err()
	})
	return offsets, err
}
