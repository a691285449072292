package packet

import (
	"encoding/binary"
	"slices"
)

// Append appends the encoded packet to b. Its codes must fit its type and the version, except that version 3.1.1 omits
// those that it has no place for, and has one code for all failures in a SUBACK.
func (p *Packet) Append(b []byte, v Version) []byte {
	if p.Type == Publish {
		return append(p.AppendWithoutPayload(b, v), p.Payload...)
	}
	start := len(b)
	b = p.appendBody(append(b, byte(p.Type)<<4|p.Type.flags(), 0), v)
	length := len(b) - start - 2
	if length < 0x80 {
		b[start+1] = byte(length)
		return b
	}
	return slices.Replace(b, start+1, start+2, appendVarint(nil, length)...)
}

// PublishSize returns the size of an encoded PUBLISH.
func (p *Packet) PublishSize(v Version) int {
	length := p.publishLength(v)
	return 1 + varintSize(length) + length
}

func (p *Packet) publishLength(v Version) int {
	length := 2 + len(p.Topic) + len(p.Payload)
	if p.QoS > 0 {
		length += 2
	}
	if v == V5 {
		n := p.Properties.size()
		length += varintSize(n) + n
	}
	return length
}

// AppendWithoutPayload appends all of a PUBLISH that precedes its payload, so that a large one need not be copied.
func (p *Packet) AppendWithoutPayload(b []byte, v Version) []byte {
	b = append(b, byte(Publish)<<4|flag(p.Duplicate, flagDuplicate)|p.QoS<<qosShift|flag(p.Retain, flagRetain))
	if b = appendData(appendVarint(b, p.publishLength(v)), p.Topic); p.QoS > 0 {
		b = binary.BigEndian.AppendUint16(b, p.ID)
	}
	return p.Properties.append(b, v)
}

func (p *Packet) appendBody(b []byte, v Version) []byte {
	switch p.Type {
	case Connect:
		return p.appendConnect(b, v)
	case ConnAck:
		code := byte(p.Code)
		if v != V5 {
			code = byte(slices.Index(returnCodes, p.Code))
		}
		return p.Properties.append(append(b, flag(p.SessionPresent && v != V31, 1), code), v)
	case PubAck, PubRec, PubRel, PubComp:
		return p.appendOutcome(binary.BigEndian.AppendUint16(b, p.ID), v)
	case Disconnect, Auth:
		return p.appendOutcome(b, v)
	case PingReq, PingResp:
		return b
	}
	b = p.Properties.append(binary.BigEndian.AppendUint16(b, p.ID), v)
	for _, f := range p.Filters {
		if b = appendData(b, f.Text); p.Type == Subscribe {
			b = append(b, f.QoS|flag(f.NoLocal, flagNoLocal)|flag(f.KeepRetain, flagKeepRetain)|f.RetainHandling<<retainHandlingShift)
		}
	}
	for _, c := range p.Codes {
		if v == V5 {
			b = append(b, byte(c))
		} else if p.Type == SubAck {
			b = append(b, byte(min(c, UnspecifiedError)))
		}
	}
	return b
}

// appendOutcome keeps the length of empty properties after a reason code, because some clients cannot do without it.
func (p *Packet) appendOutcome(b []byte, v Version) []byte {
	if v != V5 || p.Code == Success && len(p.Properties) == 0 {
		return b
	}
	return p.Properties.append(append(b, byte(p.Code)), v)
}

func (p *Packet) appendConnect(b []byte, v Version) []byte {
	l := p.Login
	flags := flag(l.Clean, flagClean) | flag(l.UserName != nil, flagUserName) | flag(l.Password != nil, flagPassword)
	if w := l.Will; w != nil {
		flags |= flagWill | w.QoS<<willQoSShift | flag(w.Retain, flagWillRetain)
	}
	b = append(appendData(b, []byte(v.protocolName())), byte(v)|flag(l.Bridge && v != V5, bridgeBit), flags)
	b = binary.BigEndian.AppendUint16(b, l.KeepAlive)
	b = appendData(p.Properties.append(b, v), l.ClientID)
	if w := l.Will; w != nil {
		b = appendData(appendData(w.Properties.append(b, v), w.Topic), w.Payload)
	}
	if l.UserName != nil {
		b = appendData(b, l.UserName)
	}
	if l.Password != nil {
		b = appendData(b, l.Password)
	}
	return b
}

func flag(set bool, bit byte) byte {
	if set {
		return bit
	}
	return 0
}

func appendData(b, data []byte) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(data))), data...)
}

func appendVarint(b []byte, n int) []byte { return binary.AppendUvarint(b, uint64(n)) }

func varintSize(n int) int {
	size := 1
	for ; n >= 0x80; n >>= 7 {
		size++
	}
	return size
}
