// Package packet encodes and decodes the control packets of MQTT 3.1, 3.1.1 and 5, in both directions.
//
// The decoder refuses every packet that the specifications forbid regardless of the state of the connection. A decoded
// packet aliases its bytes, and takes at most MaxProperties properties and MaxFilters filters of further memory. The
// encoder trusts its caller. It omits what the version does not have. What this package says of version 3.1.1 also holds
// for 3.1, unless it names a difference.
//
// The package does no I/O.
package packet

import (
	"bytes"
	"unicode/utf8"
)

// Version is the protocol level of a connection.
type Version uint8

// The supported versions.
const (
	V31  Version = 3
	V311 Version = 4
	V5   Version = 5
)

// bridgeBit is set in the protocol level by a bridge of Mosquitto that speaks version 3.1 or 3.1.1.
const bridgeBit = 0x80

// protocolName returns the name with which a CONNECT of the version begins.
func (v Version) protocolName() string {
	if v == V31 {
		return "MQIsdp"
	}
	return "MQTT"
}

// Type is the type of a packet.
type Type uint8

// The types of packets.
const (
	Connect Type = iota + 1
	ConnAck
	Publish
	PubAck
	PubRec
	PubRel
	PubComp
	Subscribe
	SubAck
	Unsubscribe
	UnsubAck
	PingReq
	PingResp
	Disconnect
	Auth

	// will stands for the will of a CONNECT in the table of properties. No packet has this type.
	will Type = 0
)

var typeNames = [...]string{
	"will", "CONNECT", "CONNACK", "PUBLISH", "PUBACK", "PUBREC", "PUBREL", "PUBCOMP", "SUBSCRIBE", "SUBACK", "UNSUBSCRIBE", "UNSUBACK",
	"PINGREQ", "PINGRESP", "DISCONNECT", "AUTH",
}

// String returns the name that the specification gives the type.
func (t Type) String() string { return typeNames[t] }

// flags returns the fixed flags of a type other than Publish.
func (t Type) flags() byte {
	if t == PubRel || t == Subscribe || t == Unsubscribe {
		return 2
	}
	return 0
}

// typeSet has one bit for each type.
type typeSet uint16

func in(types ...Type) (set typeSet) {
	for _, t := range types {
		set |= 1 << t
	}
	return set
}

func (s typeSet) has(t Type) bool { return s&(1<<t) != 0 }

const (
	// MaxLength is the largest variable integer, and so the largest body of a packet.
	MaxLength = 1<<28 - 1
	// MaxTextBytes bounds strings and binary data other than the payload of a PUBLISH.
	MaxTextBytes = 1<<16 - 1

	// MaxProperties and MaxFilters are the decoder's own limits. An element may take a few bytes on the wire, and ten times
	// as many in memory.
	MaxProperties = 512
	MaxFilters    = 1024
)

// Packet is a packet of any type. The fields that its type does not have are zero.
type Packet struct {
	Type       Type
	Code       Code   // of CONNACK, DISCONNECT, AUTH and the acknowledgements of a PUBLISH
	ID         uint16 // the packet identifier
	Properties Properties

	Message        // of PUBLISH
	Duplicate bool // likewise

	SessionPresent bool     // of CONNACK
	Login          *Login   // of CONNECT
	Filters        []Filter // of SUBSCRIBE and UNSUBSCRIBE
	Codes          []Code   // of SUBACK and UNSUBACK
}

// Message is what a PUBLISH and a will have in common.
type Message struct {
	Topic   []byte // empty if a topic alias replaces it
	Payload []byte
	QoS     uint8
	Retain  bool
}

// Login holds the fields of a CONNECT.
type Login struct {
	ClientID           []byte
	Clean              bool
	Bridge             bool   // the client is another broker; version 5 has subscription options instead
	KeepAlive          uint16 // seconds
	UserName, Password []byte // nil if absent
	Will               *Will
}

// Will is the will of a CONNECT.
type Will struct {
	Message
	Properties Properties
}

// Filter is a topic filter and, in a SUBSCRIBE, its options. The decoder leaves the syntax of its wildcards to
// [ValidFilter], because version 5 can refuse a single filter.
type Filter struct {
	Text           []byte
	QoS            uint8
	NoLocal        bool
	KeepRetain     bool // Retain As Published
	RetainHandling uint8
}

// ValidText reports whether b can be sent as a string.
func ValidText(b []byte) bool {
	return len(b) <= MaxTextBytes && bytes.IndexByte(b, 0) < 0 && utf8.Valid(b)
}

// ValidTopic reports whether b can be sent as a topic name.
func ValidTopic(b []byte) bool { return len(b) > 0 && !hasWildcard(b) && ValidText(b) }

func hasWildcard(b []byte) bool { return bytes.IndexByte(b, '+') >= 0 || bytes.IndexByte(b, '#') >= 0 }

// ValidFilter reports whether a string is a topic filter: each wildcard is a whole level, and "#" is the last one.
func ValidFilter(text string) bool {
	for i := range len(text) {
		c, last := text[i], i == len(text)-1
		if (c == '+' || c == '#') && (i > 0 && text[i-1] != '/' || !last && (c == '#' || text[i+1] != '/')) {
			return false
		}
	}
	return text != ""
}
