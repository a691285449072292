package keyindex

import (
	"bytes"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// orderHeader holds the place of a write among those of its key. An intent gets its offset only at the commit, so the
// offset cannot tell whether it was made before or after the key's latest record.
const orderHeader = attr.Prefix + "order"

// Order returns the header with which the only writer of a partition numbers its writes. The number must grow during
// the leadership of an epoch.
func Order(epoch protocol.Epoch, number uint64) batch.HeaderField {
	return batch.HeaderField{Key: orderHeader, Value: appendNumbers(nil, uint64(epoch), number)}
}

func orderOf(r *batch.Record) []byte {
	for _, h := range r.Headers {
		if h.Key == orderHeader {
			return h.Value
		}
	}
	return nil
}

// Superseded reports whether a write has an [Order], and the latest record or tombstone of its key has a later one.
func (x *Index) Superseded(w *Write) bool {
	order := orderOf(&w.Record)
	if order == nil {
		return false
	}
	e := x.entry(w.Key)
	if e == nil {
		return false
	}
	latest, err := (&View{r: x.store}).Record(e.Offset)
	x.fail(err)
	return err == nil && bytes.Compare(orderOf(&latest.Record), order) > 0
}
