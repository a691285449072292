package packet

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// decode decodes a whole packet. One that is incomplete counts as malformed.
func decode(b []byte, v Version) (p Packet, err error) {
	h, err := ParseHeader(b)
	if err != nil {
		return p, err
	}
	if h.Size == 0 || h.Size+h.Length != len(b) {
		return p, Errorf(MalformedPacket, "incomplete")
	}
	return p, p.Decode(h, b[h.Size:], v)
}

// unhex returns the packet with a first byte and a body, both of which are in hexadecimal.
func unhex(t testing.TB, text string) []byte {
	b, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
	require.NoError(t, err)
	return append(appendVarint(b[:1:1], len(b)-1), b[1:]...)
}

const connect5, connect311, connect31 = "10 00044d515454 05 ", "10 00044d515454 04 ", "10 00064d5149736470 03 "

var versions = []Version{V31, V311, V5}

func TestVersion31IsLenient(t *testing.T) {
	for sent, meant := range map[string]string{
		"6a 0001":                           "62 0001",
		"8a 0001 000161 01":                 "82 0001 000161 01",
		"aa 0001 000161":                    "a2 0001 000161",
		connect31 + "2b 0000 000161":        connect31 + "02 0000 000161",
		connect31 + "c2 0000 000161":        connect31 + "02 0000 000161",
		connect31 + "c2 0000 000161 000162": connect31 + "82 0000 000161 000162",
	} {
		p, err := decode(unhex(t, sent), V31)
		require.NoError(t, err, sent)
		require.Equal(t, unhex(t, meant), p.Append(nil, V31), sent)
	}
	require.Equal(t, unhex(t, "20 00 00"), (&Packet{Type: ConnAck, SessionPresent: true}).Append(nil, V31))
}

func TestKnownEncodings(t *testing.T) {
	a, b := []byte("a"), []byte("b")
	for text, c := range map[string]struct {
		version Version
		packet  Packet
	}{
		connect311 + "ee 003c 000161 000162 0000 000161 000162": {V311, Packet{Type: Connect, Login: &Login{
			ClientID: a, Clean: true, KeepAlive: 60, UserName: a, Password: b,
			Will: &Will{Message: Message{Topic: b, Payload: []byte{}, QoS: 1, Retain: true}},
		}}},
		connect5 + "40 0000 05 110000000a 000161 000162": {V5, Packet{
			Type: Connect, Login: &Login{ClientID: a, Password: b}, Properties: Properties{{ID: SessionExpiry, Number: 10}},
		}},
		"10 00044d515454 84 00 0000 000161":     {V311, Packet{Type: Connect, Login: &Login{ClientID: a, Bridge: true}}},
		"10 00064d5149736470 83 00 0000 000161": {V31, Packet{Type: Connect, Login: &Login{ClientID: a, Bridge: true}}},
		"20 00 05":                              {V311, Packet{Type: ConnAck, Code: NotAuthorised}},
		"20 01 00 00":                           {V5, Packet{Type: ConnAck, SessionPresent: true}},
		"3d 000161 0102 0a 0b8001 26000161000162 62": {V5, Packet{
			Type: Publish, ID: 258, Duplicate: true, Message: Message{Topic: a, Payload: b, QoS: 2, Retain: true},
			Properties: Properties{{ID: SubscriptionIdentifier, Number: 128}, {ID: UserProperty, Name: a, Data: b}},
		}},
		"40 0001":       {V5, Packet{Type: PubAck, ID: 1}},
		"62 0001 92 00": {V5, Packet{Type: PubRel, ID: 1, Code: PacketIDNotFound}},
		"82 0001 00 000161 2d": {V5, Packet{
			Type: Subscribe, ID: 1, Filters: []Filter{{Text: a, QoS: 1, NoLocal: true, KeepRetain: true, RetainHandling: 2}},
		}},
		"90 0001 02 80": {V311, Packet{Type: SubAck, ID: 1, Codes: []Code{2, UnspecifiedError}}},
		"e0 8e 00":      {V5, Packet{Type: Disconnect, Code: SessionTakenOver}},
	} {
		encoded := unhex(t, text)
		require.Equal(t, encoded, c.packet.Append(nil, c.version), text)
		p, err := decode(encoded, c.version)
		require.NoError(t, err, text)
		require.Equal(t, c.packet, p, text)
	}
}

func TestForbiddenPackets(t *testing.T) {
	for name, c := range map[string]struct {
		version Version
		text    string
		code    Code
	}{
		"type 0":                   {V5, "00", MalformedPacket},
		"flags of PUBREL":          {V311, "60 0001", MalformedPacket},
		"flags of PINGREQ":         {V311, "c1", MalformedPacket},
		"body of PINGREQ":          {V5, "c0 00", MalformedPacket},
		"reason code in 3.1.1":     {V311, "40 0001 00", MalformedPacket},
		"AUTH in 3.1.1":            {V311, "f0", MalformedPacket},
		"reserved flag of CONNECT": {V311, connect311 + "01 0000 0000", MalformedPacket},
		"QoS without a will":       {V5, connect5 + "08 0000 00 0000", MalformedPacket},
		"password alone in 3.1.1":  {V311, connect311 + "40 0000 0000 0000", MalformedPacket},
		"wildcard in a will":       {V311, connect311 + "04 0000 0000 000123 0000", TopicNameInvalid},
		"receive maximum 0":        {V5, connect5 + "00 0000 03 210000 0000", ProtocolError},
		"data without a method":    {V5, connect5 + "00 0000 03 160000 0000", ProtocolError},
		"QoS 3":                    {V311, "36 000161 0001", MalformedPacket},
		"duplicate with QoS 0":     {V311, "38 000161", MalformedPacket},
		"identifier 0":             {V311, "32 000161 0000", ProtocolError},
		"U+0000":                   {V311, "30 000100", MalformedPacket},
		"surrogate":                {V311, "30 0003eda080", MalformedPacket},
		"wildcard":                 {V311, "30 00012b", TopicNameInvalid},
		"no topic":                 {V5, "30 0000 00", ProtocolError},
		"alias 0":                  {V5, "30 000161 03 230000", TopicAliasInvalid},
		"repeated property":        {V5, "30 000161 04 0100 0100", ProtocolError},
		"foreign property":         {V5, "30 000161 03 210001", MalformedPacket},
		"unknown property":         {V5, "30 000161 02 7f00", MalformedPacket},
		"flag above 1":             {V5, "30 000161 02 0102", ProtocolError},
		"property beyond its list": {V5, "30 000161 01 0101", MalformedPacket},
		"padded length":            {V5, "30 000161 8000", MalformedPacket},
		"wildcard in a response":   {V5, "30 000161 04 08000123", ProtocolError},
		"too many properties":      {V5, "30 000161 8514" + strings.Repeat("2600000000", MaxProperties+1), QuotaExceeded},
		"foreign reason code":      {V5, "40 0001 8e", ProtocolError},
		"no filter":                {V311, "82 0001", ProtocolError},
		"no options":               {V5, "82 000f 00 0005612f622f63", MalformedPacket},
		"reserved options":         {V5, "82 0001 00 000161 40", MalformedPacket},
		"options in 3.1.1":         {V311, "82 0001 000161 04", MalformedPacket},
		"retain handling 3":        {V5, "82 0001 00 000161 30", ProtocolError},
		"two identifiers":          {V5, "82 0001 04 0b010b02 000161 00", ProtocolError},
		"too many filters":         {V311, "a2 0001" + strings.Repeat("0000", MaxFilters+1), QuotaExceeded},
	} {
		_, err := decode(unhex(t, c.text), c.version)
		var e *Error
		require.ErrorAs(t, err, &e, name)
		require.Equal(t, c.code, e.Code, "%s: %v", name, err)
	}
	_, err := ParseHeader([]byte{0x30, 0xff, 0xff, 0xff, 0x80})
	require.Error(t, err, "a length of five bytes")
}

// generator makes valid packets.
type generator struct {
	*rand.Rand
	version Version
}

func (g generator) flag() bool { return g.IntN(2) == 0 }

func (g generator) text() []byte {
	return bytes.Repeat([]byte([]string{"a", "/b", "\u00e9", "\ufeff"}[g.IntN(4)]), []int{1, 2, 60, 130}[g.IntN(4)])
}

func (g generator) message() Message {
	return Message{Topic: g.text(), Payload: bytes.Repeat([]byte{0xff, 0}, []int{0, 5, 9000}[g.IntN(3)]), QoS: uint8(g.IntN(3)), Retain: g.flag()}
}

func (g generator) code(of Type) Code {
	for {
		if c := Code(g.IntN(0xA3)); c.Fits(of, g.version) {
			return c
		}
	}
}

func (g generator) properties(of Type) (ps Properties) {
	for _, id := range g.Perm(len(properties)) {
		p, about := Property{ID: PropertyID(id)}, properties[id]
		if g.version != V5 || !about.allowed.has(of) || p.ID != AuthenticationMethod && g.flag() {
			continue
		}
		switch about.kind {
		case kindFlag:
			p.Number = g.Uint32N(2)
		case kindUint16, kindUint32, kindVarint:
			p.Number = 1 + g.Uint32N(map[kind]uint32{kindUint16: 1<<16 - 1, kindUint32: 1<<32 - 1, kindVarint: MaxLength}[about.kind])>>g.IntN(28)
		case kindPair:
			p.Name, p.Data = g.text(), g.text()
			ps = append(ps, p)
		default:
			p.Data = g.text()
		}
		ps = append(ps, p)
	}
	return ps
}

func (g generator) packet() Packet {
	t, id := Type(1+g.IntN(int(Disconnect)+int(flag(g.version == V5, 1)))), uint16(1+g.IntN(1<<16-1))
	p := Packet{Type: t, Properties: g.properties(t)}
	switch t {
	case Connect:
		if p.Login = (&Login{ClientID: g.text(), Clean: g.flag(), Bridge: g.version != V5 && g.flag(), KeepAlive: id}); g.flag() {
			p.Login.UserName, p.Login.Password = g.text(), []byte{}
		}
		if g.flag() {
			p.Login.Will = &Will{g.message(), g.properties(will)}
		}
	case ConnAck, Disconnect, Auth:
		p.Code = g.code(t)
		p.SessionPresent = t == ConnAck && p.Code == Success && g.version != V31 && g.flag()
	case Publish:
		if p.Message = g.message(); p.QoS > 0 {
			p.ID, p.Duplicate = id, g.flag()
		}
	case PubAck, PubRec, PubRel, PubComp:
		p.ID, p.Code = id, g.code(t)
	case Subscribe, Unsubscribe, SubAck, UnsubAck:
		for p.ID = id; len(p.Filters)+len(p.Codes) < 1+int(id%3) && (t != UnsubAck || g.version == V5); {
			switch {
			case t == SubAck || t == UnsubAck:
				p.Codes = append(p.Codes, g.code(t))
			case t == Unsubscribe:
				p.Filters = append(p.Filters, Filter{Text: g.text()})
			case g.version == V5:
				p.Filters = append(p.Filters, Filter{g.text(), uint8(g.IntN(3)), g.flag(), g.flag(), uint8(g.IntN(3))})
			default:
				p.Filters = append(p.Filters, Filter{Text: g.text(), QoS: uint8(g.IntN(3))})
			}
		}
	}
	return p
}

// checkStable checks that bytes are either refused, or mean the same after another round trip.
func checkStable(t *testing.T, b []byte, v Version) {
	p, err := decode(b, v)
	if err != nil {
		require.IsType(t, &Error{}, err)
		return
	}
	if h, _ := ParseHeader(b); p.Type == Connect {
		announced, err := ParseVersion(b[h.Size:][:VersionBytes])
		require.NoError(t, err, "%x", b)
		require.Equal(t, v, announced, "%x", b)
	}
	again, err := decode(p.Append(nil, v), v)
	require.NoError(t, err, "%x", b)
	require.Equal(t, p, again, "%x", b)
}

func TestRoundTripsAndMutations(t *testing.T) {
	for _, v := range versions {
		g := generator{rand.New(rand.NewPCG(1, uint64(v))), v}
		for range 1000 {
			want := g.packet()
			b := want.Append([]byte("before"), v)[len("before"):]
			got, err := decode(b, v)
			require.NoError(t, err, "%x", b)
			require.Equal(t, want, got)
			if want.Type == Publish {
				require.Len(t, b, want.PublishSize(v))
			}
			h, _ := ParseHeader(b)
			cut := g.IntN(h.Length + 1)
			checkStable(t, slices.Concat(appendVarint(b[:1:1], cut), b[h.Size:][:cut]), v)
			b[g.IntN(min(len(b), 40))] ^= 1 << g.IntN(8)
			checkStable(t, b, v)
		}
	}
}

func FuzzDecode(f *testing.F) {
	for _, v := range versions {
		g := generator{rand.New(rand.NewPCG(2, uint64(v))), v}
		for range 40 {
			p := g.packet()
			b := p.Append(nil, v)
			if h, _ := ParseHeader(b); len(b) < 1000 {
				f.Add(b[0], b[h.Size:], uint8(v-V31))
			}
		}
	}
	f.Fuzz(func(t *testing.T, first byte, body []byte, version uint8) {
		_, _ = ParseHeader(body)
		_, _ = ParseVersion(body)
		checkStable(t, append(appendVarint([]byte{first}, len(body)), body...), versions[int(version)%len(versions)])
	})
}
