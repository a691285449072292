package history

import (
	"bytes"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// head describes the events of a block. The times are those of the events that have a key.
type head struct {
	leastOffset, greatestOffset     protocol.Offset
	leastAppended, greatestAppended int64
}

func (h *head) include(e *Event) {
	h.leastOffset, h.greatestOffset = min(h.leastOffset, e.Offset), max(h.greatestOffset, e.Offset)
	if e.KeyHash != 0 {
		h.leastAppended, h.greatestAppended = min(h.leastAppended, e.AppendedAt), max(h.greatestAppended, e.AppendedAt)
	}
}

func (h *head) append(dst []byte) []byte {
	dst = be.AppendUint64(be.AppendUint64(dst, uint64(h.leastOffset)), uint64(h.greatestOffset))
	return be.AppendUint64(be.AppendUint64(dst, uint64(h.leastAppended)), uint64(h.greatestAppended))
}

// parseHead reads the value of a row.
func parseHead(value []byte) head {
	r := reader{b: value}
	r.bytes(12)
	return head{protocol.Offset(r.uint64()), protocol.Offset(r.uint64()), int64(r.uint64()), int64(r.uint64())}
}

// Query selects events, either by their offsets or by their key.
type Query struct {
	Offsets []protocol.Offset // in ascending order

	// KeyHash selects the ends of the jobs with that key whose records were appended from Since to Until.
	KeyHash      uint64
	Since, Until int64
}

func (q *Query) concerns(h head) bool {
	if q.KeyHash != 0 {
		return h.leastAppended <= q.Until && h.greatestAppended >= q.Since
	}
	n, _ := slices.BinarySearch(q.Offsets, h.leastOffset)
	return n < len(q.Offsets) && q.Offsets[n] <= h.greatestOffset
}

func (q *Query) selects(e *Event) bool {
	if q.KeyHash != 0 {
		return e.KeyHash == q.KeyHash && q.Since <= e.AppendedAt && e.AppendedAt <= q.Until
	}
	_, found := slices.BinarySearch(q.Offsets, e.Offset)
	return found
}

// Visitor receives the events of a search, and may keep them. It returns false to end the search soon.
type Visitor func(subscription string, e Event) bool

// Rows visits the rows of a store in order, from a key on, until visit returns false.
type Rows func(from []byte, visit func(key, value []byte) bool) error

// View is the part of a log that is in memory. Later changes do not affect it.
type View struct {
	HasBlocks bool
	tail      []byte
}

// View returns the current state.
func (l *Log) View() View { return View{HasBlocks: !l.blocks.empty(), tail: slices.Clip(l.tail)} }

// Search is [View.Search] for a log that keeps its rows in memory.
func (l *Log) Search(q *Query, visit Visitor) error {
	rows := func(from []byte, visit func(key, value []byte) bool) error {
		return l.memory.Scan(from, []byte{0xff}, visit)
	}
	return l.View().Search(rows, q, visit)
}

// Search visits the events that a query selects, oldest first. The rows must be of the same moment as the view.
func (v View) Search(rows Rows, q *Query, visit Visitor) error {
	more, hash := true, be.AppendUint64(nil, q.KeyHash)
	search := func(segments []byte) {
		if q.KeyHash != 0 && !bytes.Contains(segments, hash) { // This is many times faster than decoding.
			return
		}
		decode(segments, func(subscription []byte, e *Event, reason []byte) {
			if more && q.selects(e) {
				found := *e
				found.Reason = string(reason)
				more = visit(string(subscription), found)
			}
		})
	}
	blocks, err := v.blocksFor(rows, q)
	for len(blocks) > 0 && more && err == nil {
		from := row(rowBlock, blocks[0])
		blocks = blocks[1:]
		// One scan reads a run of consecutive blocks.
		err = rows(from, func(key, value []byte) bool {
			search(value)
			continues := more && len(blocks) > 0 && blocks[0] == be.Uint64(key[2:])+1
			if continues {
				blocks = blocks[1:]
			}
			return continues
		})
	}
	if err == nil {
		search(v.tail)
	}
	return err
}

// blocksFor returns the numbers of the blocks that may have events for a query.
func (v View) blocksFor(rows Rows, q *Query) (blocks []uint64, err error) {
	if !v.HasBlocks {
		return nil, nil
	}
	from := row(rowHead, 0)
	err = rows(from, func(key, value []byte) bool {
		isHead := bytes.HasPrefix(key, from[:2])
		if isHead && q.concerns(parseHead(value)) {
			blocks = append(blocks, be.Uint64(key[2:]))
		}
		return isHead
	})
	return blocks, err
}
