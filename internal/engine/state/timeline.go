package state

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// A forced timeline advances each counter by its step for every generation. The steps are part of the format.
const (
	// OffsetStep is at least twice what a partition can have used in a lost tail.
	OffsetStep = 100_000_000_000
	// GenerationOffsets is what a partition of which nothing is known is assumed to have used in each generation.
	GenerationOffsets = 20 * OffsetStep
	// epochStep lets 2000 generations fit into the 31 bits of Kafka's leader epoch.
	epochStep = 1_000_000
	// activationStep advances job leases too, because leaders derive them from the activation.
	activationStep = 100_000

	// A gap ends at or below maxGapEnd, so that JavaScript can hold every offset.
	maxGapEnd = 90_000 * OffsetStep
)

// The body of a timeline command is u8 mode | u32 generation | u64 greatest offset | i64 lost since. From
// VersionRelease05 on, u64 offset base follows.
const timelineSize = CommandHeaderSize + 21

func (c *Command) timelineSize() int {
	if c.version >= VersionRelease05 {
		return timelineSize + 8
	}
	return timelineSize
}

// The mode of a planned timeline is 0, and that of any other forced one than these is 1.
const (
	modeFounding = 2 // see [FoundingCommand]
	modeReserved = 3 // see [Timeline.Reserved]
)

// Timeline describes how a partition goes on after a switch of sites, a restore or the loss of its majority.
type Timeline struct {
	// Forced says that clients may have seen a later state. Without it, the command only unseals the partition.
	Forced bool
	// Reserved says of a forced timeline that nobody has passed the [Reservation] of the current state. It needs level 10.
	Reserved bool
	// Generation counts the forced timelines, including this one. One that the partition has reached skips nothing.
	Generation uint32
	// MaxOffset is the highest offset that is known to have been used.
	MaxOffset protocol.Offset
	// OffsetBase, if set, is the result of [CopyBase]. It needs level 10.
	OffsetBase protocol.Offset
	// TimeMs is when the timeline began, and LostSinceMs from when on changes may be lost, in Unix ms.
	TimeMs, LostSinceMs int64
}

// TimelineCommand returns the first command of a timeline. Like [Seal] and [Unseal], it is valid under any epoch.
func TimelineCommand(t Timeline) []byte {
	be := binary.BigEndian
	version := VersionSafeguards
	if t.OffsetBase > 0 || t.Reserved {
		version = VersionRelease05
	}
	b := appendBool(appendCommandHeader(nil, version, kindTimeline, 0, t.TimeMs), t.Forced)
	if t.Forced && t.Reserved {
		b[CommandHeaderSize] = modeReserved
	}
	b = be.AppendUint64(be.AppendUint64(be.AppendUint32(b, t.Generation), uint64(t.MaxOffset)), uint64(t.LostSinceMs))
	if version >= VersionRelease05 {
		b = be.AppendUint64(b, uint64(t.OffsetBase))
	}
	return b
}

// FoundingCommand makes a new partition begin as if it had gone through the cluster's latest forced timeline. A
// partition of the same name may have existed only in the lost time, and clients still hold its offsets, epochs and
// fencing tokens. The command does nothing once an epoch has begun, and does not end a seal.
func FoundingCommand(t Timeline) []byte {
	t.MaxOffset = unknownEnd(t.Generation)
	b := TimelineCommand(t)
	b[CommandHeaderSize] = modeFounding
	return b
}

// unknownEnd returns the offset that a partition of which nothing is known may have reached before a generation.
func unknownEnd(generation uint32) protocol.Offset {
	return protocol.Offset(generation-1) * GenerationOffsets
}

// wholeSteps rounds an offset to the nearest number of steps.
func wholeSteps(o protocol.Offset) protocol.Offset {
	return (min(o, maxGapEnd) + OffsetStep/2) / OffsetStep
}

// gapEnd returns where a partition continues some generations after it has used an offset.
func gapEnd(used protocol.Offset, generations uint64, isNew bool) protocol.Offset {
	steps := wholeSteps(used)
	if isNew { // It may replace a partition without a survivor, which generation n has moved by at most n steps.
		steps = max(steps, protocol.Offset(generations*(generations-1)/2))
	}
	return min(steps+protocol.Offset(generations), maxGapEnd/OffsetStep) * OffsetStep
}

func (c *Command) founds() bool { return c.kind == kindTimeline && c.body[0] == modeFounding }

// Seal returns the command after which the partition ignores all others, until [Unseal] or a [TimelineCommand].
func Seal() []byte { return appendCommandHeader(nil, VersionSafeguards, kindSeal, 0, 0) }

// Unseal returns the command that ends a [Seal].
func Unseal() []byte { return TimelineCommand(Timeline{}) }

// recoveries is what a partition keeps of its timelines.
type recoveries struct {
	sealed     bool
	generation uint32
	gaps       protocol.Gaps // at most one for each generation; replaced rather than changed
	locks      lockDelay
}

// Sealed reports whether a [Seal] is in force.
func (s *State) Sealed() bool { return s.recoveries.sealed }

// Generation returns that of the last forced timeline, or 0.
func (s *State) Generation() uint32 { return s.recoveries.generation }

// Gaps returns the offsets that forced timelines have skipped, including those below the start. The result never
// changes.
func (s *State) Gaps() protocol.Gaps { return s.recoveries.gaps }

// Ignores reports whether the seal keeps a command from changing anything, including the hash. Its answer is
// [State.Fenced]. Replicas that have applied different numbers of such commands differ only in Applied.
func (s *State) Ignores(c *Command) bool {
	return s.recoveries.sealed && (c.kind != kindTimeline || c.founds())
}

// ConcernsTimeline reports whether the command is for [State.ApplyTimeline].
func (c *Command) ConcernsTimeline() bool { return c.kind == kindSeal || c.kind == kindTimeline }

// ApplyTimeline applies a command for which ConcernsTimeline is true. It returns the empty stamped batches that cover
// the gap, which the caller must append to the log. It uses the store only if the partition is compacted. An error
// comes from the store, and is final for the replica.
func (s *State) ApplyTimeline(store keyindex.Store, c *Command) (batches []byte, err error) {
	r := &s.recoveries
	r.sealed = c.kind == kindSeal
	if r.sealed {
		return nil, nil
	}
	d := decoder{b: c.body}
	t := Timeline{Forced: d.u8() != 0, Generation: d.u32(), MaxOffset: d.offset(), LostSinceMs: int64(d.u64())}
	if c.version >= VersionRelease05 {
		t.OffsetBase, t.Reserved = d.offset(), c.body[0] == modeReserved
	}
	advances := t.Forced && t.Generation > r.generation
	if !advances || c.founds() && s.Epoch != 0 {
		return nil, nil
	}
	s.BeginOps(c)
	steps := uint64(t.Generation - r.generation)
	end := gapEnd(max(s.Next, t.MaxOffset), steps, s.Epoch == 0)
	if t.OffsetBase > 0 {
		end = t.copyStart(s.Next)
	} else if t.Reserved {
		end = cmp.Or(s.reservedEnd(), end)
	}
	s.reservation = Reservation{}
	gap := protocol.Gap{
		From: s.Next, To: max(s.Next+1, end),
		LastEpoch: s.Epoch, Epoch: s.Epoch + protocol.Epoch(steps*epochStep), LostSinceMs: uint64(t.LostSinceMs), TimeMs: uint64(c.TimeMs),
	}
	r.generation, r.gaps = t.Generation, append(slices.Clip(r.gaps), gap)
	s.Epoch, s.Leader = gap.Epoch, 0
	s.cursors.skipGap(gap, protocol.Activation(steps*activationStep))
	for s.Next < gap.To {
		h := batch.Header{Count: uint32(min(gap.To-s.Next, math.MaxUint32))}
		s.place(&h, c.TimeMs)
		batches = batch.AppendEmpty(batches, &h)
	}
	if !s.Keys.Compacted {
		r.locks.begin(0)
		return batches, nil
	}
	x := keyindex.Begin(store, &s.Keys)
	r.locks.begin(x.OrphanLeases())
	if s.Keys.IsBucket() {
		s.Keys.Next = s.Next
	}
	return batches, cmp.Or(x.Finish(), s.followLog(store, batches))
}

// skipGap ends all activations, and makes a gap final in all queues. Exclusive cursors stay before it.
func (t *cursorTable) skipGap(gap protocol.Gap, by protocol.Activation) {
	highest := t.maxDeletedActivation
	for name, c := range t.byName {
		if q := t.queues[name]; q != nil {
			q.DropPregrants(gap.From)
			q.extended, q.FirstActivation = true, cmp.Or(q.FirstActivation, c.Activation)
			q.final.AddRange(gap.From, gap.To)
			q.skip(q.Floor)
			c.Offset = q.Floor
		}
		highest = max(highest, c.Activation)
	}
	// In the lost tail, a subscription may have been re-created, and continued from the activation of any other.
	t.maxDeletedActivation = highest + by
	for _, c := range t.byName {
		// An open transaction may still acknowledge for the filtered consumer.
		if c.Filtered != 0 && c.Filtered == c.Activation {
			c.Filtered = t.maxDeletedActivation
		}
		c.Activation = t.maxDeletedActivation
	}
}

// absent returns the offsets that are in gaps or that queue retention has removed. They are final in every queue.
func (s *State) absent() *offsetset.Set {
	if len(s.recoveries.gaps) == 0 {
		return &s.removed
	}
	all := s.removed.Clone()
	for _, g := range s.recoveries.gaps {
		all.AddRange(g.From, g.To)
	}
	return &all
}

// skipped returns how many offsets from o on are in gaps.
func (s *State) skipped(o protocol.Offset) uint64 {
	return uint64(s.Next-min(o, s.Next)) - s.Gaps().Count(o, s.Next)
}

func (r *recoveries) used() bool {
	return r.sealed || r.generation > 0 || len(r.gaps) > 0 || r.locks != lockDelay{}
}

const gapSize = 6 * 8

// append appends u8 sealed | u32 generation | the fields of lockDelay | u32 gaps, each with the fields of protocol.Gap.
// All those fields have 64 bits.
func (r *recoveries) append(dst []byte) []byte {
	be := binary.BigEndian
	dst = be.AppendUint32(appendBool(dst, r.sealed), r.generation)
	for _, f := range r.locks.fields() {
		dst = be.AppendUint64(dst, uint64(*f))
	}
	dst = be.AppendUint32(dst, uint32(len(r.gaps)))
	for _, g := range r.gaps {
		for _, v := range [...]uint64{uint64(g.From), uint64(g.To), uint64(g.LastEpoch), uint64(g.Epoch), g.LostSinceMs, g.TimeMs} {
			dst = be.AppendUint64(dst, v)
		}
	}
	return dst
}

func (d *decoder) recoveries(s *State) {
	r := &s.recoveries
	r.sealed, r.generation = d.u8() != 0, d.u32()
	for _, f := range r.locks.fields() {
		*f = int64(d.u64())
	}
	var end protocol.Offset
	for range d.count(gapSize) {
		g := protocol.Gap{From: d.offset(), To: d.offset(), LastEpoch: protocol.Epoch(d.u64()), Epoch: protocol.Epoch(d.u64())}
		g.LostSinceMs, g.TimeMs = d.u64(), d.u64()
		if g.From < end || g.To <= g.From || g.To > s.Next {
			d.fail("the gap [%d, %d) is out of order", g.From, g.To)
		}
		r.gaps, end = append(r.gaps, g), g.To
	}
	if !r.used() {
		d.fail("the section on recoveries is empty")
	}
}
