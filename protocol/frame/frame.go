package frame

import (
	"encoding/binary"

	"github.com/trunkline/trunkline/protocol"
)

// HeaderSize is the size of the header that precedes every body.
const HeaderSize = 8

// Header holds the kind of a frame and the length of its body.
type Header struct {
	Kind   protocol.Kind
	Length int
}

// AppendHeader appends the header of a frame of kind k with a body of bodyLen bytes. Passing a length that no peer
// would accept is a bug in the caller, which must split or reject the body first.
func AppendHeader(dst []byte, k protocol.Kind, bodyLen int) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(bodyLen))
	return append(dst, byte(k), 0, 0, 0)
}

// ParseHeader parses the header at the start of b. It rejects unknown kinds and bodies larger than the kind allows. It
// ignores the flags and the reserved field, so that later versions can use them.
func ParseHeader(b []byte) (Header, error) {
	if len(b) < HeaderSize {
		return Header{}, protocol.Errorf(protocol.CodeInvalidRequest,
			"frame header needs %d bytes, got %d", HeaderSize, len(b))
	}
	n, k := binary.BigEndian.Uint32(b), protocol.Kind(b[4])
	limit := k.MaxBody()
	if limit == 0 {
		return Header{}, protocol.Errorf(protocol.CodeUnexpectedFrame, "frame of unknown kind %d", uint8(k))
	}
	if uint64(n) > uint64(limit) {
		return Header{}, tooLarge(k, uint64(n), limit)
	}
	return Header{Kind: k, Length: int(n)}, nil
}

// Append appends a whole frame.
func Append(dst []byte, k protocol.Kind, body []byte) []byte {
	return append(AppendHeader(dst, k, len(body)), body...)
}

// Begin appends a header without a length. The caller appends the body and then calls End with the length that dst had
// before Begin. Neither function allocates if dst has enough capacity.
func Begin(dst []byte, k protocol.Kind) []byte {
	return append(dst, 0, 0, 0, 0, byte(k), 0, 0, 0)
}

// End writes the length of the frame that begins at dst[start] and ends at the end of dst.
func End(dst []byte, start int) []byte {
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-HeaderSize))
	return dst
}

func tooLarge(k protocol.Kind, n uint64, limit int) *protocol.Error {
	return protocol.Errorf(protocol.CodeFrameTooLarge, "%s frame of %d bytes, at most %d are allowed", k, n, limit)
}
