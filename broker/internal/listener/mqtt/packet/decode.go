package packet

import "encoding/binary"

// Header is the fixed header of a packet.
type Header struct {
	Type   Type
	flags  byte
	Size   int // of the header; 0 if it is incomplete
	Length int // of the body that follows it
}

// ParseHeader parses the header with which b begins. It refuses what no version allows as early as it can.
func ParseHeader(b []byte) (Header, error) {
	if len(b) == 0 {
		return Header{}, nil
	}
	h := Header{Type: Type(b[0] >> 4), flags: b[0] & 15}
	if h.Type == will || h.Type == Connect && h.flags != 0 {
		return Header{}, Errorf(MalformedPacket, "no packet begins with %#x", b[0])
	}
	length, n := parseVarint(b[1:])
	switch {
	case n < 0:
		return Header{}, Errorf(MalformedPacket, "the length of the packet is malformed")
	case n > 0:
		h.Size, h.Length = 1+n, length
	}
	return h, nil
}

// parseVarint returns a variable integer and its size, which is 0 if it is incomplete and negative if it is too long.
func parseVarint(b []byte) (value, size int) {
	for i, c := range b {
		if i == 3 && c >= 0x80 {
			return 0, -1
		}
		if value |= int(c&0x7F) << (7 * i); c < 0x80 {
			return value, i + 1
		}
	}
	return 0, 0
}

// VersionBytes is how much of the body of a CONNECT suffices for [ParseVersion].
const VersionBytes = 9

// ParseVersion returns the version of the CONNECT whose body begins with b. The error has UnsupportedVersion if the
// client speaks another version of MQTT.
func ParseVersion(b []byte) (Version, error) {
	d := decoder{rest: b}
	name, v, _ := d.protocol()
	switch {
	case d.err != nil || name != V5.protocolName() && name != V31.protocolName():
		return 0, Errorf(MalformedPacket, "the client does not speak MQTT")
	case v < V31 || v > V5 || name != v.protocolName():
		return 0, Errorf(UnsupportedVersion, "the client speaks %s at level %d, but only MQTT 3.1, 3.1.1 and 5 are supported", name, v)
	}
	return v, nil
}

// protocol reads the protocol name and level of a CONNECT.
func (d *decoder) protocol() (name string, v Version, bridge bool) {
	name, v = string(d.binary()), Version(d.byte())
	if v == V31|bridgeBit || v == V311|bridgeBit {
		return name, v &^ bridgeBit, true
	}
	return name, v, false
}

// Decode replaces p with the packet that has a header and a body. An error is an *Error.
func (p *Packet) Decode(h Header, body []byte, v Version) error {
	*p = Packet{Type: h.Type}
	d := decoder{rest: body, version: v}
	if v == V5 && h.Size != 1+varintSize(h.Length) { // version 3.1.1 does not demand the shortest form
		d.fail(MalformedPacket, "the length of the packet is not in its shortest form")
	}
	if v != V31 && h.Type != Publish && h.flags != h.Type.flags() { // version 3.1 sets DUP on any packet that it repeats
		d.fail(MalformedPacket, "%s cannot have the flags %#x", h.Type, h.flags)
	}
	switch h.Type {
	case Connect:
		d.connect(p)
	case ConnAck:
		d.connAck(p)
	case Publish:
		d.publish(p, h.flags)
	case PubAck, PubRec, PubRel, PubComp:
		p.ID = d.id()
		d.outcome(p)
	case Subscribe, Unsubscribe:
		d.filters(p)
	case SubAck, UnsubAck:
		d.results(p)
	case Disconnect, Auth:
		if d.outcome(p); h.Type == Auth && v != V5 {
			d.fail(MalformedPacket, "only MQTT 5 has AUTH")
		}
	}
	if len(d.rest) > 0 {
		d.fail(MalformedPacket, "%s has %d bytes too many", h.Type, len(d.rest))
	}
	if d.err != nil {
		return d.err
	}
	return nil
}

// decoder keeps its first error, after which it has no bytes left and returns zero values.
type decoder struct {
	rest    []byte
	version Version
	err     *Error
}

func (d *decoder) fail(code Code, format string, args ...any) {
	if d.rest = nil; d.err == nil {
		d.err = Errorf(code, format, args...)
	}
}

func (d *decoder) take(n int) []byte {
	if n > len(d.rest) {
		d.fail(MalformedPacket, "the packet is cut short")
		return nil
	}
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

func (d *decoder) byte() byte {
	if b := d.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (d *decoder) uint16() uint16 {
	if b := d.take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (d *decoder) varint() int {
	value, n := parseVarint(d.rest)
	if n != varintSize(value) {
		d.fail(MalformedPacket, "a variable integer is malformed")
		return 0
	}
	d.rest = d.rest[n:]
	return value
}

func (d *decoder) binary() []byte { return d.take(int(d.uint16())) }

func (d *decoder) text() []byte {
	b := d.binary()
	if !ValidText(b) {
		d.fail(MalformedPacket, "a string is not valid UTF-8, or contains U+0000")
	}
	return b
}

func (d *decoder) id() uint16 {
	id := d.uint16()
	if id == 0 {
		d.fail(ProtocolError, "a packet identifier cannot be 0")
	}
	return id
}

func (d *decoder) code(of Type) Code {
	c := Code(d.byte())
	if !c.Fits(of, d.version) {
		d.fail(ProtocolError, "%s cannot have the reason code %#x", of, uint8(c))
	}
	return c
}

// outcome reads a reason code and properties, either of which may be omitted.
func (d *decoder) outcome(p *Packet) {
	if d.version == V5 && len(d.rest) > 0 {
		if p.Code = d.code(p.Type); len(d.rest) > 0 {
			p.Properties = d.properties(p.Type)
		}
	}
}

// The flags of a CONNECT.
const (
	flagReserved   = 1 << 0
	flagClean      = 1 << 1
	flagWill       = 1 << 2
	willQoSShift   = 3
	flagWillRetain = 1 << 5
	flagPassword   = 1 << 6
	flagUserName   = 1 << 7
)

func (d *decoder) connect(p *Packet) {
	name, v, bridge := d.protocol()
	if v != d.version || name != v.protocolName() {
		d.fail(ProtocolError, "CONNECT names another protocol or version")
	}
	flags := d.byte()
	if v == V31 { // which ignores the flags that have no meaning
		if flags &^= flagReserved; flags&flagWill == 0 {
			flags &^= 3<<willQoSShift | flagWillRetain
		}
	}
	m := Message{QoS: flags >> willQoSShift & 3, Retain: flags&flagWillRetain != 0}
	if flags&flagReserved != 0 || m.QoS == 3 || flags&flagWill == 0 && (m.QoS > 0 || m.Retain) ||
		d.version != V5 && flags&(flagUserName|flagPassword) == flagPassword {
		d.fail(MalformedPacket, "CONNECT cannot have the flags %#x", flags)
	}
	l := &Login{Clean: flags&flagClean != 0, Bridge: bridge, KeepAlive: d.uint16()}
	p.Login, p.Properties, l.ClientID = l, d.properties(Connect), d.text()
	if flags&flagWill != 0 {
		l.Will = &Will{Message: m, Properties: d.properties(will)}
		if l.Will.Topic, l.Will.Payload = d.text(), d.binary(); !ValidTopic(l.Will.Topic) {
			d.fail(TopicNameInvalid, "the topic of the will is empty or has a wildcard")
		}
	}
	// In version 3.1 the length of the packet takes precedence over these two flags.
	if flags&flagUserName != 0 && (v != V31 || len(d.rest) > 0) {
		l.UserName = d.text()
	}
	if flags&flagPassword != 0 && (v != V31 || len(d.rest) > 0) {
		l.Password = d.binary()
	}
}

func (d *decoder) connAck(p *Packet) {
	flags := d.byte()
	if d.version == V31 { // which does not use the byte
		flags = 0
	}
	if d.version == V5 {
		p.Code, p.Properties = d.code(ConnAck), d.properties(ConnAck)
	} else if c := int(d.byte()); c < len(returnCodes) {
		p.Code = returnCodes[c]
	} else {
		d.fail(ProtocolError, "CONNACK cannot have the return code %d", c)
	}
	if p.SessionPresent = flags == 1; flags > 1 || p.SessionPresent && p.Code != Success {
		d.fail(MalformedPacket, "CONNACK cannot have the flags %#x", flags)
	}
}

// The flags of a PUBLISH.
const (
	flagRetain    = 1 << 0
	qosShift      = 1
	flagDuplicate = 1 << 3
)

func (d *decoder) publish(p *Packet, flags byte) {
	p.Retain, p.QoS, p.Duplicate = flags&flagRetain != 0, flags>>qosShift&3, flags&flagDuplicate != 0
	if p.QoS == 3 || p.QoS == 0 && p.Duplicate && d.version != V31 {
		d.fail(MalformedPacket, "PUBLISH cannot have the flags %#x", flags)
	}
	if p.Topic = d.text(); p.QoS > 0 {
		p.ID = d.id()
	}
	p.Properties = d.properties(Publish)
	switch p.Payload = d.take(len(d.rest)); {
	case hasWildcard(p.Topic):
		d.fail(TopicNameInvalid, "a topic name cannot have a wildcard")
	case len(p.Topic) == 0 && p.Properties.Find(TopicAlias) == nil:
		d.fail(ProtocolError, "PUBLISH needs a topic name or a topic alias")
	}
}

// The options of a subscription, above its QoS.
const (
	flagNoLocal         = 1 << 2
	flagKeepRetain      = 1 << 3
	retainHandlingShift = 4
)

func (d *decoder) filters(p *Packet) {
	if p.ID, p.Properties = d.id(), d.properties(p.Type); len(d.rest) == 0 {
		d.fail(ProtocolError, "%s needs a topic filter", p.Type)
	}
	for len(d.rest) > 0 {
		if len(p.Filters) == MaxFilters {
			d.fail(QuotaExceeded, "a packet can have %d topic filters", MaxFilters)
			return
		}
		f := Filter{Text: d.text()}
		if p.Type == Subscribe {
			o := d.byte()
			f.QoS, f.NoLocal, f.KeepRetain, f.RetainHandling = o&3, o&flagNoLocal != 0, o&flagKeepRetain != 0, o>>retainHandlingShift
			if f.RetainHandling > 3 || d.version != V5 && o > 2 {
				d.fail(MalformedPacket, "a subscription cannot have the options %#x", o)
			} else if f.QoS == 3 || f.RetainHandling == 3 {
				d.fail(ProtocolError, "a subscription cannot have the options %#x", o)
			}
		}
		p.Filters = append(p.Filters, f)
	}
}

func (d *decoder) results(p *Packet) {
	if p.ID, p.Properties = d.id(), d.properties(p.Type); p.Type == UnsubAck && d.version != V5 {
		return
	}
	for p.Codes = append(p.Codes, d.code(p.Type)); len(d.rest) > 0; {
		p.Codes = append(p.Codes, d.code(p.Type))
	}
}
