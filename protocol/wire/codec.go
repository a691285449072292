package wire

import (
	"math"
	"unicode/utf8"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

const (
	// maxFeatures bounds the features in a hello.
	maxFeatures = 64
	// unlimited lists are bounded by the frame's size and the decoder's budget alone.
	unlimited = math.MaxInt32
	// maxAckText and maxErrorText bound texts for people, so that the frame stays within its kind's
	// cap whatever the text is. Longer ones are cut.
	maxAckText   = 512
	maxErrorText = 8 << 10
	// MaxLeaders is the number of leaders that always fit in a [LeaderChange], at up to 33 bytes each.
	MaxLeaders = (protocol.MaxControlBytes - 16) / 33
)

// body is a message.
type body interface {
	// fields shows the fields to a codec, in the order in which they travel.
	fields(*mpack.Codec)
}

// encode appends a message to dst. It takes the method and not a body, which would escape to the heap.
func encode(dst []byte, fields func(*mpack.Codec)) []byte {
	e := mpack.Acquire(dst)
	e.Message(fields)
	return e.Release()
}

// decode reads a message that is all of b.
func decode(name string, b []byte, fields func(*mpack.Codec)) error {
	return invalid(name, mpack.Decode(b, func(d *mpack.Decoder) { d.Message(fields) }))
}

// invalid makes the failure of a decoder an error for the peer.
func invalid(name string, err error) error {
	if err != nil {
		return protocol.Errorf(protocol.CodeInvalidRequest, "decode %s: %v", name, err)
	}
	return nil
}

// nested is a message in a list, or one that may be nil.
func nested[P body](c *mpack.Codec, m P) { c.Message(m.fields) }

// text is a field for people, of which at most n bytes are written.
func text(c *mpack.Codec, s *string, n int) {
	if !c.Reading() {
		short := cut(*s, n)
		s = &short
	}
	c.String(s)
}

// cut returns at most the first n bytes of s, whole characters.
func cut(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n]
}
