// Package mqtttest provides an MQTT client for tests, which sends and expects single packets.
package mqtttest

import (
	"bufio"
	"io"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
)

// Client fails its test if a packet cannot be sent, is malformed, or is not the expected one.
type Client struct {
	net.Conn
	t       testing.TB
	version packet.Version
	in      *bufio.Reader
}

// New returns a client that has sent nothing yet. Its connection is closed when the test ends.
func New(t testing.TB, conn net.Conn, v packet.Version) *Client {
	t.Cleanup(func() { conn.Close() })
	return &Client{Conn: conn, t: t, version: v, in: bufio.NewReader(conn)}
}

// Send sends packets in one write.
func (c *Client) Send(packets ...packet.Packet) {
	c.t.Helper()
	var b []byte
	for _, p := range packets {
		b = p.Append(b, c.version)
	}
	_, err := c.Write(b)
	require.NoError(c.t, err)
}

// Next returns the next packet.
func (c *Client) Next() (p packet.Packet) {
	c.t.Helper()
	var h packet.Header
	for head := []byte(nil); h.Size == 0; {
		b, err := c.in.ReadByte()
		require.NoError(c.t, err)
		head = append(head, b)
		h, err = packet.ParseHeader(head)
		require.NoError(c.t, err)
	}
	body := make([]byte, h.Length)
	_, err := io.ReadFull(c.in, body)
	require.NoError(c.t, err)
	require.NoError(c.t, p.Decode(h, body, c.version))
	return p
}

// Expect returns the next packet, which must have a type and a reason code.
func (c *Client) Expect(t packet.Type, code packet.Code) packet.Packet {
	c.t.Helper()
	p := c.Next()
	require.Equal(c.t, t.String()+" "+code.String(), p.Type.String()+" "+p.Code.String(), "%q", p.Properties)
	return p
}

// ExpectMessage returns the next packet, which must be a PUBLISH with a topic name and a payload.
func (c *Client) ExpectMessage(topic, payload string) packet.Packet {
	c.t.Helper()
	p := c.Expect(packet.Publish, packet.Success)
	require.Equal(c.t, [2]string{topic, payload}, [2]string{string(p.Topic), string(p.Payload)})
	return p
}

// ExpectEnd checks that the broker closes the connection. It must send a DISCONNECT with a code first if the version is
// 5 and the code is not Success.
func (c *Client) ExpectEnd(code packet.Code) {
	c.t.Helper()
	if c.version == packet.V5 && code != packet.Success {
		c.Expect(packet.Disconnect, code)
	}
	_, err := c.in.ReadByte()
	require.ErrorIs(c.t, err, io.EOF)
	c.Close()
}

// Connect logs in, and returns the CONNACK.
func (c *Client) Connect(l packet.Login, properties ...packet.Property) packet.Packet {
	c.t.Helper()
	c.Send(packet.Packet{Type: packet.Connect, Login: &l, Properties: properties})
	return c.Expect(packet.ConnAck, packet.Success)
}

// Subscribe subscribes to a filter, and checks that its QoS is granted.
func (c *Client) Subscribe(filter string, qos uint8) {
	c.t.Helper()
	c.Send(packet.Packet{Type: packet.Subscribe, ID: 1, Filters: []packet.Filter{{Text: []byte(filter), QoS: qos}}})
	require.Equal(c.t, []packet.Code{packet.Code(qos)}, c.Expect(packet.SubAck, packet.Success).Codes)
}

// Publish sends a PUBLISH, and completes its acknowledgements.
func (c *Client) Publish(p packet.Packet) {
	c.t.Helper()
	switch c.Send(p); p.QoS {
	case 1:
		require.Equal(c.t, p.ID, c.Expect(packet.PubAck, packet.Success).ID)
	case 2:
		require.Equal(c.t, p.ID, c.Expect(packet.PubRec, packet.Success).ID)
		c.Send(packet.Packet{Type: packet.PubRel, ID: p.ID})
		require.Equal(c.t, p.ID, c.Expect(packet.PubComp, packet.Success).ID)
	}
}

// Acknowledge completes the acknowledgements of a PUBLISH that the client has received.
func (c *Client) Acknowledge(p packet.Packet) {
	c.t.Helper()
	switch p.QoS {
	case 1:
		c.Send(packet.Packet{Type: packet.PubAck, ID: p.ID})
	case 2:
		c.Send(packet.Packet{Type: packet.PubRec, ID: p.ID})
		require.Equal(c.t, p.ID, c.Expect(packet.PubRel, packet.Success).ID)
		c.Send(packet.Packet{Type: packet.PubComp, ID: p.ID})
	}
}

// Ping checks that the connection works, and that no other packet is on its way.
func (c *Client) Ping() {
	c.t.Helper()
	c.Send(packet.Packet{Type: packet.PingReq})
	c.Expect(packet.PingResp, packet.Success)
}

// Message returns a PUBLISH. Its packet identifier is 1 if it needs one.
func Message(topic, payload string, qos uint8, properties ...packet.Property) packet.Packet {
	return packet.Packet{
		Type: packet.Publish, ID: uint16(min(qos, 1)), Properties: properties,
		Message: packet.Message{Topic: []byte(topic), Payload: []byte(payload), QoS: qos},
	}
}
