package mpack

import (
	"slices"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// Codec is shown the fields of one message in their order, and writes them or reads them. So a message lists its fields
// once, and what it writes cannot differ from what it reads. While writing, a Codec changes no field.
type Codec struct {
	e       *Encoder // nil while reading
	written int      // fields of the message, so far
	f       Fields   // the message that is read
}

// Reading reports whether fields are read, not written.
func (c *Codec) Reading() bool { return c.e == nil }

// write counts one more field and returns where it goes.
func (c *Codec) write() *Encoder {
	c.written++
	return c.e
}

// Message appends an array of what fields shows to the Codec.
func (e *Encoder) Message(fields func(*Codec)) {
	c := &e.codec
	outer, head := c.written, len(e.out.buf)
	c.written = 0
	e.out.buf = append(e.out.buf, msgpcode.FixedArrayLow) // the count is not known yet
	fields(c)
	if n := c.written; n < 16 {
		e.out.buf[head] |= byte(n)
	} else {
		e.out.buf = slices.Replace(e.out.buf, head, head+1, msgpcode.Array16, byte(n>>8), byte(n))
	}
	c.written = outer
}

// Message reads an array into what fields shows to the Codec, as Fields does.
func (d *Decoder) Message(fields func(*Codec)) {
	c := &d.codec
	outer := c.f
	c.f = d.Fields()
	fields(c)
	c.f.End()
	c.f = outer
}

// Message is a field that is a message itself.
func (c *Codec) Message(fields func(*Codec)) {
	if !c.Reading() {
		c.write().Message(fields)
	} else if c.f.Next() {
		c.f.d.Message(fields)
	}
}

// Bool is a field with a boolean.
func (c *Codec) Bool(v *bool) {
	if c.Reading() {
		*v = c.f.Bool()
	} else {
		c.write().Bool(*v)
	}
}

// String is a field with a string.
func (c *Codec) String(v *string) {
	if c.Reading() {
		*v = c.f.String()
	} else {
		c.write().String(*v)
	}
}

// Bytes is a field with a byte string, which is read into memory of its own.
func (c *Codec) Bytes(v *[]byte) {
	if c.Reading() {
		*v = c.f.Bytes()
	} else {
		c.write().Bytes(*v)
	}
}

// View is a field with a byte string, which is read as a part of the input.
func (c *Codec) View(v *[]byte) {
	if c.Reading() {
		*v = c.f.View()
	} else {
		c.write().Bytes(*v)
	}
}

// Uint is a field with a number. One that does not fit T is ErrRange.
func Uint[T ~uint8 | ~uint16 | ~uint32 | ~uint64](c *Codec, v *T) {
	if c.Reading() {
		*v = T(c.f.uint(uint64(^T(0))))
	} else {
		c.write().Uint(uint64(*v))
	}
}

// Optional is a field that is nil, or what value shows to the Codec.
func Optional[T any](c *Codec, v **T, value func(*Codec, *T)) {
	switch {
	case !c.Reading() && *v == nil:
		c.write().Nil()
	case !c.Reading():
		value(c, *v)
	case c.f.left > 0 && !c.f.d.Nil():
		*v = new(T)
		value(c, *v)
	default:
		c.f.Next()
	}
}

// Slice is a field with an array, of which element shows each to the Codec. It is read as List does.
func Slice[T any](c *Codec, v *[]T, limit int, element func(*Codec, *T)) {
	if c.Reading() {
		outer := c.f
		*v = List(&outer, limit, func(d *Decoder, t *T) {
			c.f = Fields{d: d, left: 1}
			element(c, t)
		})
		c.f = outer
		return
	}
	c.write().Array(len(*v))
	outer := c.written
	for i := range *v {
		element(c, &(*v)[i])
	}
	c.written = outer
}
