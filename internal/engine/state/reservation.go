package state

import (
	"encoding/binary"

	"github.com/trunkline/trunkline/protocol"
)

// Reservation is a promise of a partition's leaders to use only the offsets below Limit. A promotion that can rely on it
// continues just above Limit, instead of skipping a whole OffsetStep. The zero value promises nothing.
//
// The archive lags, so a leader may use a higher Limit, or the lack of one, only once the archive has stopped relying on
// the previous one. It then records that by setting Usable to Limit.
type Reservation struct {
	Limit, Usable protocol.Offset
}

// IsPending reports whether the archive may still rely on an earlier Limit.
func (r Reservation) IsPending() bool { return r.Limit != r.Usable }

// Allows reports whether a leader may let the log grow to an end.
func (r Reservation) Allows(end protocol.Offset) bool { return r.Usable == 0 || end <= r.Usable }

func (r Reservation) append(dst []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, uint64(r.Limit)), uint64(r.Usable))
}

func (d *decoder) reservation() Reservation {
	return Reservation{Limit: d.offset(), Usable: d.offset()}
}

// Reserve replaces the partition's reservation. It needs VersionRelease05. Result: 0 | 0.
func Reserve(r Reservation) Op { return Op{codeReserve, r.append(nil)} }

// Reservation returns the latest one. A forced timeline ends it.
func (s *State) Reservation() Reservation { return s.reservation }

func (s *State) reserve(payload []byte) Result {
	d := decoder{b: payload}
	r := d.reservation()
	if d.err != nil || s.isLegacy() {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	s.reservation = r
	return Result{}
}

// reservedEnd returns where the partition can continue if its leaders have kept their promise, or 0 if they made none.
// It skips one more offset, because a position at the end of a gap counts as having lost nothing.
func (s *State) reservedEnd() protocol.Offset {
	if s.reservation.Limit == 0 || s.Keys.Compacted || s.Importing() {
		return 0
	}
	return s.reservation.Limit + 1
}
