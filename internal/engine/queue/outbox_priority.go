package queue

import (
	"slices"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// mostUrgent returns the most urgent priority that an output may have: that of the worker for a forward, and that of
// the policy's author for a dead letter or for the forward of a deleted identity. A receipt carries no payload, and has
// no bound.
func (q *queue) mostUrgent(kind state.Outputs, reason string) uint8 {
	cfg := &q.m.cfg
	if cfg.MostUrgent == nil || kind == state.Receipt {
		return 0
	}
	if kind == state.Forward {
		_, identity := splitForward(reason)
		if level, known := cfg.MostUrgent(expand(identity, cfg.IdentitiesWithPrefix)); known {
			return level
		}
	}
	level, _ := cfg.MostUrgent(q.policy.Author)
	return level
}

// limitPriority makes the headers of an output no more urgent than mostUrgent. The priority that a dead letter saves is
// left alone, because the resend is limited in its turn. The last header stays the last, as truncations expects.
func limitPriority(headers []batch.HeaderField, mostUrgent uint8) []batch.HeaderField {
	if attr.Parse(headers).Priority >= mostUrgent {
		return headers
	}
	headers = slices.DeleteFunc(slices.Clone(headers), func(h batch.HeaderField) bool { return h.Key == attr.Priority })
	headers = slices.Insert(headers, len(headers)-1, attr.PriorityHeader(mostUrgent))
	return headers[max(0, len(headers)-protocol.MaxRecordHeaders):]
}
