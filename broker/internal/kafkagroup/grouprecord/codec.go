package grouprecord

import (
	"encoding/binary"
	"errors"

	"github.com/trunkline/trunkline/protocol"
)

const version = 1

// ErrUnreadable is the error for a value that is damaged or has a later version.
var ErrUnreadable = errors.New("a record of the groups topic is damaged or was written by a newer release")

// Append appends the value of the group's record.
func (g *Group) Append(dst []byte) []byte {
	e := encoder(append(dst, version))
	e.int(int64(g.Type))
	e.string(g.Owner)
	e.int(int64(g.State))
	e.int(g.StateTime)
	e.int(int64(g.Generation))
	e.string(g.ProtocolType)
	e.string(g.Protocol)
	e.string(g.Leader)
	appendList(&e, g.Topics, func(id protocol.TopicID) { e.int(int64(id)) })
	appendList(&e, g.Members, e.member)
	e.int(int64(g.OffsetBytes))
	if g.Recoveries > 0 {
		e.int(int64(g.Recoveries))
	}
	return e
}

// ParseGroup parses the value of a group record. The byte slices of the result alias b.
func ParseGroup(b []byte) (Group, error) {
	d := newDecoder(b)
	g := Group{
		Type: Type(d.int()), Owner: d.string(), State: State(d.int()), StateTime: d.int(), Generation: int32(d.int()),
		ProtocolType: d.string(), Protocol: d.string(), Leader: d.string(),
		Topics:  parseList(d, func() protocol.TopicID { return protocol.TopicID(d.int()) }),
		Members: parseList(d, d.member), OffsetBytes: int(d.int()),
	}
	if len(d.rest) > 0 {
		g.Recoveries = uint32(d.int())
	}
	return g, d.err
}

// Append appends the value of the offset's record.
func (o *Offset) Append(dst []byte) []byte {
	e := encoder(append(dst, version))
	e.int(o.Offset)
	e.int(int64(o.LeaderEpoch))
	e.string(o.Metadata)
	e.int(o.CommitTime)
	e.int(o.ExpireTime)
	e.string(o.Topic)
	return e
}

// ParseOffset parses the value of an offset record.
func ParseOffset(b []byte) (Offset, error) {
	d := newDecoder(b)
	o := Offset{Offset: d.int(), LeaderEpoch: int32(d.int()), Metadata: d.string(), CommitTime: d.int(), ExpireTime: d.int(), Topic: d.string()}
	return o, d.err
}

type encoder []byte

func (e *encoder) int(n int64)     { *e = binary.AppendVarint(*e, n) }
func (e *encoder) string(s string) { *e = append(binary.AppendVarint(*e, int64(len(s))), s...) }
func (e *encoder) bytes(b []byte)  { *e = append(binary.AppendVarint(*e, int64(len(b))), b...) }

func (e *encoder) member(m Member) {
	e.string(m.ID)
	e.string(m.InstanceID)
	e.string(m.ClientID)
	e.string(m.ClientHost)
	e.int(int64(m.SessionMillis))
	e.int(int64(m.RebalanceMillis))
	appendList(e, m.Protocols, func(p Protocol) {
		e.string(p.Name)
		e.bytes(p.Metadata)
	})
	appendList(e, m.Topics, e.string)
	e.bytes(m.Assignment)
}

func appendList[T any](e *encoder, list []T, element func(T)) {
	e.int(int64(len(list)))
	for _, v := range list {
		element(v)
	}
}

// decoder returns zero values after its first error.
type decoder struct {
	rest []byte
	err  error
}

func newDecoder(b []byte) *decoder {
	if len(b) == 0 || b[0] != version {
		return &decoder{err: ErrUnreadable}
	}
	return &decoder{rest: b[1:]}
}

func (d *decoder) int() int64 {
	n, size := binary.Varint(d.rest)
	if size <= 0 {
		*d = decoder{err: ErrUnreadable}
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

// length reads a number of bytes or elements, which cannot exceed the bytes that are left.
func (d *decoder) length() int {
	n := d.int()
	if n < 0 || n > int64(len(d.rest)) {
		*d = decoder{err: ErrUnreadable}
		return 0
	}
	return int(n)
}

func (d *decoder) bytes() (b []byte) {
	if n := d.length(); n > 0 {
		b, d.rest = d.rest[:n:n], d.rest[n:]
	}
	return b
}

func (d *decoder) string() string { return string(d.bytes()) }

func (d *decoder) member() Member {
	return Member{
		ID: d.string(), InstanceID: d.string(), ClientID: d.string(), ClientHost: d.string(),
		SessionMillis: int32(d.int()), RebalanceMillis: int32(d.int()),
		Protocols: parseList(d, func() Protocol { return Protocol{Name: d.string(), Metadata: d.bytes()} }),
		Topics:    parseList(d, d.string), Assignment: d.bytes(),
	}
}

func parseList[T any](d *decoder, element func() T) (list []T) {
	for n := d.length(); n > 0 && d.err == nil; n-- {
		list = append(list, element())
	}
	return list
}
