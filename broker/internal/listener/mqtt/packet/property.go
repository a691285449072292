package packet

import "encoding/binary"

// PropertyID identifies a property.
type PropertyID uint8

// The properties that a broker sends or acts on.
const (
	PayloadFormat          PropertyID = 0x01
	MessageExpiry          PropertyID = 0x02
	ContentType            PropertyID = 0x03
	ResponseTopic          PropertyID = 0x08
	CorrelationData        PropertyID = 0x09
	SubscriptionIdentifier PropertyID = 0x0B
	SessionExpiry          PropertyID = 0x11
	AssignedClientID       PropertyID = 0x12
	AuthenticationMethod   PropertyID = 0x15
	AuthenticationData     PropertyID = 0x16
	RequestProblemInfo     PropertyID = 0x17
	WillDelay              PropertyID = 0x18
	ServerReference        PropertyID = 0x1C
	ReasonString           PropertyID = 0x1F
	ReceiveMaximum         PropertyID = 0x21
	TopicAliasMaximum      PropertyID = 0x22
	TopicAlias             PropertyID = 0x23
	UserProperty           PropertyID = 0x26
	MaximumPacketSize      PropertyID = 0x27
)

// kind is the data type of a property.
type kind uint8

const (
	kindFlag kind = iota // a byte that is 0 or 1
	kindUint16
	kindUint32
	kindVarint
	kindText
	kindBinary
	kindPair
)

var acknowledgements = in(PubAck, PubRec, PubRel, PubComp, SubAck, UnsubAck)

// properties has the type of each property, and the packets that may carry it.
var properties = [...]struct {
	kind    kind
	allowed typeSet
}{
	PayloadFormat:          {kindFlag, in(Publish, will)},
	MessageExpiry:          {kindUint32, in(Publish, will)},
	ContentType:            {kindText, in(Publish, will)},
	ResponseTopic:          {kindText, in(Publish, will)},
	CorrelationData:        {kindBinary, in(Publish, will)},
	SubscriptionIdentifier: {kindVarint, in(Publish, Subscribe)},
	SessionExpiry:          {kindUint32, in(Connect, ConnAck, Disconnect)},
	AssignedClientID:       {kindText, in(ConnAck)},
	0x13:                   {kindUint16, in(ConnAck)}, // Server Keep Alive
	AuthenticationMethod:   {kindText, in(Connect, ConnAck, Auth)},
	AuthenticationData:     {kindBinary, in(Connect, ConnAck, Auth)},
	RequestProblemInfo:     {kindFlag, in(Connect)},
	WillDelay:              {kindUint32, in(will)},
	0x19:                   {kindFlag, in(Connect)}, // Request Response Information
	0x1A:                   {kindText, in(ConnAck)}, // Response Information
	ServerReference:        {kindText, in(ConnAck, Disconnect)},
	ReasonString:           {kindText, acknowledgements | in(ConnAck, Disconnect, Auth)},
	ReceiveMaximum:         {kindUint16, in(Connect, ConnAck)},
	TopicAliasMaximum:      {kindUint16, in(Connect, ConnAck)},
	TopicAlias:             {kindUint16, in(Publish)},
	0x24:                   {kindFlag, in(ConnAck)}, // Maximum QoS
	0x25:                   {kindFlag, in(ConnAck)}, // Retain Available
	UserProperty:           {kindPair, ^in(PingReq, PingResp)},
	MaximumPacketSize:      {kindUint32, in(Connect, ConnAck)},
	0x28:                   {kindFlag, in(ConnAck)}, // Wildcard Subscription Available
	0x29:                   {kindFlag, in(ConnAck)}, // Subscription Identifiers Available
	0x2A:                   {kindFlag, in(ConnAck)}, // Shared Subscription Available
}

// Property is a property of a packet. Its ID decides which of the other fields it has.
type Property struct {
	ID     PropertyID
	Number uint32
	Name   []byte // of a user property
	Data   []byte // a string, binary data, or the value of a user property
}

// Properties has the properties of a packet in their order.
type Properties []Property

// Find returns the first property with an ID, or nil.
func (ps Properties) Find(id PropertyID) *Property {
	for i := range ps {
		if ps[i].ID == id {
			return &ps[i]
		}
	}
	return nil
}

// Number returns the value of a numeric property, or otherwise if it is absent.
func (ps Properties) Number(id PropertyID, otherwise uint32) uint32 {
	if p := ps.Find(id); p != nil {
		return p.Number
	}
	return otherwise
}

// size returns the bytes of the properties, without their length.
func (ps Properties) size() (n int) {
	for i := range ps {
		switch p := &ps[i]; properties[p.ID].kind {
		case kindFlag:
			n += 1 + 1
		case kindUint16:
			n += 1 + 2
		case kindUint32:
			n += 1 + 4
		case kindVarint:
			n += 1 + varintSize(int(p.Number))
		case kindText, kindBinary:
			n += 1 + 2 + len(p.Data)
		case kindPair:
			n += 1 + 2 + len(p.Name) + 2 + len(p.Data)
		}
	}
	return n
}

func (ps Properties) append(b []byte, v Version) []byte {
	if v != V5 {
		return b
	}
	b = appendVarint(b, ps.size())
	for i := range ps {
		p := &ps[i]
		switch b = append(b, byte(p.ID)); properties[p.ID].kind {
		case kindFlag:
			b = append(b, byte(p.Number))
		case kindUint16:
			b = binary.BigEndian.AppendUint16(b, uint16(p.Number))
		case kindUint32:
			b = binary.BigEndian.AppendUint32(b, p.Number)
		case kindVarint:
			b = appendVarint(b, int(p.Number))
		case kindText, kindBinary:
			b = appendData(b, p.Data)
		case kindPair:
			b = appendData(appendData(b, p.Name), p.Data)
		}
	}
	return b
}

// properties reads the properties of a packet, or of a will.
func (d *decoder) properties(of Type) (ps Properties) {
	if d.version != V5 {
		return nil
	}
	block := decoder{rest: d.take(d.varint())}
	var seen uint64
	for len(block.rest) > 0 {
		id := PropertyID(block.byte())
		switch {
		case int(id) >= len(properties) || !properties[id].allowed.has(of):
			block.fail(MalformedPacket, "%s cannot have the property %#x", of, uint8(id))
		case seen&(1<<id) != 0 && id != UserProperty && (id != SubscriptionIdentifier || of != Publish):
			block.fail(ProtocolError, "the property %#x is repeated", uint8(id))
		case len(ps) == MaxProperties:
			block.fail(QuotaExceeded, "a packet can have %d properties", MaxProperties)
		default:
			seen, ps = seen|1<<id, append(ps, block.property(id))
		}
	}
	if seen&(1<<AuthenticationMethod) == 0 && seen&(1<<AuthenticationData) != 0 {
		block.fail(ProtocolError, "authentication data needs a method")
	}
	if block.err != nil {
		d.fail(block.err.Code, "%s", block.err.Text)
	}
	return ps
}

func (d *decoder) property(id PropertyID) Property {
	p := Property{ID: id}
	switch properties[id].kind {
	case kindFlag:
		if p.Number = uint32(d.byte()); p.Number > 1 {
			d.fail(ProtocolError, "the property %#x must be 0 or 1", uint8(id))
		}
	case kindUint16:
		p.Number = uint32(d.uint16())
	case kindUint32:
		p.Number = uint32(d.uint16())<<16 | uint32(d.uint16())
	case kindVarint:
		p.Number = uint32(d.varint())
	case kindText:
		p.Data = d.text()
	case kindBinary:
		p.Data = d.binary()
	case kindPair:
		p.Name, p.Data = d.text(), d.text()
	}
	switch {
	case id == TopicAlias && p.Number == 0:
		d.fail(TopicAliasInvalid, "a topic alias cannot be 0")
	case (id == SubscriptionIdentifier || id == ReceiveMaximum || id == MaximumPacketSize) && p.Number == 0:
		d.fail(ProtocolError, "the property %#x cannot be 0", uint8(id))
	case id == ResponseTopic && !ValidTopic(p.Data):
		d.fail(ProtocolError, "the response topic is empty or has a wildcard")
	}
	return p
}
