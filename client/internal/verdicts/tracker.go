package verdicts

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Item is a verdict on consecutive messages.
type Item struct {
	wire.Settlement
	Until   time.Time // the lease holds at least until then
	Partial bool      // it extends only some messages of the lease
	round   uint64
	again   bool // it was sent before, and the answer was lost
}

// to returns the offset after the last message.
func (i *Item) to() protocol.Offset { return i.From + protocol.Offset(i.Count) }

// counted reports whether a late verdict probably counted when it was first sent: its answer was lost, and the lease
// seems to hold. That is a guess, because a deposed leader may have renewed the lease. Verdicts that end messages need
// no guess, because brokers never report the verdict that has ended a message as late.
func (i *Item) counted(now time.Time) bool {
	ends := i.Verdict == wire.VerdictAck || i.Verdict == wire.VerdictReject || i.Verdict == wire.VerdictForward
	return i.again && !ends && now.Before(i.Until)
}

// part returns the messages of i from one offset up to, but excluding, another.
func (i *Item) part(from, to protocol.Offset) Item {
	p := *i
	p.From, p.Count = from, uint32(to-from)
	return p
}

// Tracker holds the verdicts of one worker. The zero value is ready.
type Tracker struct {
	waiting map[protocol.Partition][]Item
	round   uint64         // the present one
	open    map[uint64]int // messages that are not settled, by round
}

// Add records a verdict on messages whose lease is valid at least until the given time.
func (tr *Tracker) Add(s wire.Settlement, until time.Time) {
	if tr.open == nil {
		tr.open, tr.waiting = make(map[uint64]int), make(map[protocol.Partition][]Item)
	}
	tr.open[tr.round] += int(s.Count)
	tr.put(Item{Settlement: s, Until: until, round: tr.round})
}

func (tr *Tracker) put(i Item) {
	list := tr.waiting[i.Partition]
	if n := len(list); n == 0 || !list[n-1].join(&i) {
		tr.waiting[i.Partition] = append(list, i)
	}
}

// join adds the messages of next if they follow those of i with the same verdict.
func (i *Item) join(next *Item) bool {
	if next.From != i.to() || next.compare(i) != 0 || uint64(i.Count)+uint64(next.Count) > protocol.MaxBatchRecords {
		return false
	}
	i.Count += next.Count
	if next.Until.Before(i.Until) {
		i.Until = next.Until
	}
	return true
}

// compare orders items by the fields that must be equal for them to be joined.
func (i *Item) compare(x *Item) int {
	return cmp.Or(cmp.Compare(i.round, x.round), compareBool(i.again, x.again), cmp.Compare(i.Lease, x.Lease), cmp.Compare(i.Verdict, x.Verdict),
		cmp.Compare(i.Millis, x.Millis), cmp.Compare(i.Text, x.Text))
}

func compareBool(x, y bool) int {
	switch {
	case x == y:
		return 0
	case y:
		return -1
	}
	return 1
}

// Partitions yields the partitions that have waiting verdicts.
func (tr *Tracker) Partitions() iter.Seq[protocol.Partition] { return maps.Keys(tr.waiting) }

// Take appends the waiting verdicts of a partition to items. The caller must pass them to Answer or Return later.
func (tr *Tracker) Take(items []Item, p protocol.Partition) []Item {
	list := tr.waiting[p]
	delete(tr.waiting, p)
	if len(list) < 2 {
		return append(items, list...)
	}
	slices.SortFunc(list, func(x, y Item) int { return cmp.Or(x.compare(&y), cmp.Compare(x.From, y.From)) })
	items = append(items, list[0])
	for i := range list[1:] {
		if next := &list[1+i]; !items[len(items)-1].join(next) {
			items = append(items, *next)
		}
	}
	return items
}

// itemSize bounds the size of an item in a Settle frame, without its text.
const itemSize = 48

// Cut splits items so that the first ones fit into a Settle frame.
func Cut(items []Item) (first, rest []Item) {
	room := protocol.MaxControlBytes - itemSize
	for i := range items {
		room -= itemSize + len(items[i].Text)
		if room < 0 {
			return items[:i:i], items[i:]
		}
	}
	return items, nil
}

// Return puts back items that will not be answered, so that they are sent again.
func (tr *Tracker) Return(items []Item) {
	for _, i := range items {
		if i.Verdict != wire.VerdictExtend {
			i.again = true
			tr.put(i)
		}
	}
}

// Answer records a broker's answer to taken items, and which of them it refused. It calls tell for each item whose
// lease had ended, and for each extension, with the answer's code, which is 0 if it counted. Items that must be sent
// again are queued again, and retry is then true.
func (tr *Tracker) Answer(items []Item, refused []wire.StaleJobs, now time.Time, tell func(*Item, protocol.Code)) (retry bool) {
	slices.SortFunc(refused, func(x, y wire.StaleJobs) int {
		return cmp.Or(cmp.Compare(x.Partition, y.Partition), cmp.Compare(x.From, y.From))
	})
	var longest uint32
	for _, r := range refused {
		longest = max(longest, r.Count)
	}
	for k := range items {
		i := &items[k]
		split(i, refused, longest, func(part *Item, code protocol.Code) {
			switch {
			case i.Verdict == wire.VerdictExtend:
				tell(part, code)
				return
			case code == protocol.CodeStaleActivation && !i.counted(now):
				tell(part, code)
			case code != 0 && code != protocol.CodeStaleActivation:
				retry = true
				tr.put(*part)
				return
			}
			tr.open[i.round] -= int(part.Count)
			if tr.open[i.round] == 0 {
				delete(tr.open, i.round)
			}
		})
	}
	return retry
}

// split calls each for the refused parts of i, and for the parts between them. The list refused is sorted, and longest
// is the greatest count in it.
func split(i *Item, refused []wire.StaleJobs, longest uint32, each func(*Item, protocol.Code)) {
	at := i.From
	piece := func(to protocol.Offset, code protocol.Code) {
		if at < to {
			part := i.part(at, to)
			each(&part, code)
			at = to
		}
	}
	first, _ := slices.BinarySearchFunc(refused, i, func(r wire.StaleJobs, i *Item) int {
		if r.Partition < i.Partition || r.Partition == i.Partition && r.From+protocol.Offset(longest) <= i.From {
			return -1
		}
		return 1
	})
	for _, r := range refused[first:] {
		if r.Partition != i.Partition || r.From >= i.to() {
			break
		}
		if r.Lease == i.Lease {
			piece(min(max(at, r.From), i.to()), 0)
			piece(min(r.From+protocol.Offset(r.Count), i.to()), r.Code)
		}
	}
	piece(i.to(), 0)
}

// EndRound ends a round and returns its number. Later verdicts belong to the next round.
func (tr *Tracker) EndRound() uint64 {
	tr.round++
	return tr.round - 1
}

// Settled reports whether all verdicts up to the end of a round are settled.
func (tr *Tracker) Settled(round uint64) bool {
	for r := range tr.open {
		if r <= round {
			return false
		}
	}
	return true
}
