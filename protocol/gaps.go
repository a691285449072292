package protocol

import "slices"

// Gap is a range of offsets that a partition skipped when it was restored or recovered. It has no records. Those that
// clients saw there before are lost, and no offset is ever used twice.
type Gap struct {
	From, To    Offset // To is not part of the gap
	LastEpoch   Epoch  // the last leader epoch that survived
	Epoch       Epoch  // above every lost epoch, and below those of later leaders
	LostSinceMs uint64 // changes after this time may be lost, in Unix ms; 0 if it is not known
	TimeMs      uint64 // of the recovery, in Unix ms
}

// Gaps are the gaps of one partition in ascending order.
type Gaps []Gap

// Count returns how many offsets of [from, to) lie outside the gaps.
func (gaps Gaps) Count(from, to Offset) uint64 {
	n := to - min(from, to)
	for _, g := range gaps {
		if first, end := max(from, g.From), min(to, g.To); first < end {
			n -= end - first
		}
	}
	return uint64(n)
}

// Skip returns the first offset from o on that lies outside the gaps.
func (gaps Gaps) Skip(o Offset) Offset {
	for _, g := range gaps {
		if g.From <= o && o < g.To {
			o = g.To
		}
	}
	return o
}

// Back returns the offset that lies n before end if the gaps are not counted, or 0 if there are fewer.
func (gaps Gaps) Back(end Offset, n uint64) Offset {
	for _, g := range slices.Backward(gaps) {
		if after := uint64(end - min(end, g.To)); g.From < end && after < n {
			end, n = g.From, n-after
		}
	}
	return end - min(end, Offset(n))
}

// Lost returns the gap that holds a position, which is the offset after the last record that a client has seen or
// written. That record is then lost. A position at either end of a gap has lost nothing.
func (gaps Gaps) Lost(position Offset) (Gap, bool) {
	for _, g := range gaps {
		if g.From < position && position < g.To {
			return g, true
		}
	}
	return Gap{}, false
}

// Forward returns the offset that lies n after from if the gaps are not counted. The sum must not overflow.
func (gaps Gaps) Forward(from Offset, n uint64) Offset {
	to := from + Offset(n)
	for _, g := range gaps {
		if first := max(from, g.From); first < min(to, g.To) {
			to += g.To - first
		}
	}
	return to
}

// End returns the offset after the last gap, or 0. It grows with every recovery, also with one that undoes earlier gaps.
func (gaps Gaps) End() Offset {
	if len(gaps) == 0 {
		return 0
	}
	return gaps[len(gaps)-1].To
}
