package offsetset

import (
	"encoding/binary"
	"errors"
	"math"
)

// A set is encoded as its runs in order. The format is part of the checkpoint, and is frozen:
//
//	uvarint words since the previous run | uvarint full words | if that is 0: u64 bits of one word, big-endian
const maxEncodedRun = 2*binary.MaxVarintLen64 - 1

var errMalformed = errors.New("a set of offsets is malformed")

// MaxEncodedSize returns an upper bound of the length of the encoding, in constant time.
func (s *Set) MaxEncodedSize() int { return len(s.runs) * maxEncodedRun }

// Append appends the encoding of the set.
func (s *Set) Append(dst []byte) []byte {
	var end uint64
	for _, r := range s.runs {
		dst, end = binary.AppendUvarint(dst, r.from-end), r.to
		if r.bits == full {
			dst = binary.AppendUvarint(dst, r.to-r.from)
		} else {
			dst = binary.BigEndian.AppendUint64(append(dst, 0), r.bits)
		}
	}
	return dst
}

// MarshalBinary implements encoding.BinaryMarshaler.
func (s *Set) MarshalBinary() ([]byte, error) { return s.Append(nil), nil }

// UnmarshalBinary implements encoding.BinaryUnmarshaler.
func (s *Set) UnmarshalBinary(b []byte) error {
	const words = math.MaxUint64 / wordBits
	s.runs = nil
	for end := uint64(0); len(b) > 0; {
		gap, n := binary.Uvarint(b)
		length, m := binary.Uvarint(b[max(n, 0):])
		if n <= 0 || m <= 0 || gap > words || length > words || length == 0 && len(b) < n+m+8 {
			return errMalformed
		}
		r := run{end + gap, end + gap + length, full}
		if b = b[n+m:]; length == 0 {
			r.to, r.bits, b = r.from+1, binary.BigEndian.Uint64(b), b[8:]
		}
		if end = r.to; end > words {
			return errMalformed
		}
		s.runs = appendRun(s.runs, r)
	}
	return nil
}
