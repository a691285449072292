package queue

import (
	"slices"

	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// scout looks for a message with a priority behind those that scan has read, as far as scan could read, and reports whether it has found one.
// It keeps nothing: a backlog without priorities takes no memory, and an urgent message at its end is found all the same.
func (q *queue) scout() bool {
	q.scouted = max(q.scouted, q.read)
	_, end := q.p.Bounds()
	var raw []byte
	for size := 0; q.scouted < min(end, q.read+maxItems); {
		if size >= maxScanBytes {
			signal(q.wake)
			return false
		}
		var err error
		if raw, err = q.p.Read(q.scouted, readBytes, raw[:0]); err != nil || len(raw) == 0 {
			return false // scan will meet it
		}
		for rest := raw; len(rest) > 0 && size < maxScanBytes; {
			var one []byte
			if one, rest, err = batch.Split(rest); err != nil {
				return false
			}
			p := decode(one)
			if slices.ContainsFunc(p.records, hasPriority) {
				return true
			}
			q.scouted, size = p.header.Next(), size+p.size()
		}
	}
	return false
}

func hasPriority(r batch.Record) bool { return attr.Parse(r.Headers).Priority != attr.DefaultPriority }
