package mqtt

import (
	"bytes"
	"context"
	"math"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func connectPacket(v packet.Version, l packet.Login, properties ...packet.Property) []byte {
	return (&packet.Packet{Type: packet.Connect, Login: &l, Properties: properties}).Append(nil, v)
}

func TestRefusedLogins(t *testing.T) {
	const v3, v5, silence = packet.V311, packet.V5, packet.Success
	id, token := []byte("c"), []byte("reader")
	will := &packet.Will{Message: message("a", "", 0).Message}
	simulate(t, func(t *testing.T, w *world) {
		w.Govern(map[string][]wire.Rule{"reader": {{Role: protocol.RoleConsume, Topics: "mqtt"}}})
		for name, c := range map[string]struct {
			version packet.Version
			sent    []byte
			code    packet.Code
		}{
			"MQTT 3.0":          {v3, []byte("\x10\x0f\x00\x06MQIsdp\x02\x02\x00\x00\x00\x01c"), packet.UnsupportedVersion},
			"level 6":           {v3, connectPacket(6, packet.Login{}), packet.UnsupportedVersion},
			"another protocol":  {v3, []byte("\x10\x07\x00\x04AMQP\x04"), silence},
			"no CONNECT":        {v3, []byte("\xc0\x00"), silence},
			"malformed 3.1.1":   {v3, []byte("\x10\x08\x00\x04MQTT\x04\x01"), silence},
			"malformed 5":       {v5, []byte("\x10\x08\x00\x04MQTT\x05\x01"), packet.MalformedPacket},
			"huge":              {v5, []byte("\x10\xff\xff\xff\x7f\x00\x04MQTT\x05\x00\x00"), packet.PacketTooLarge},
			"persistent, no ID": {v3, connectPacket(v3, packet.Login{}), packet.ClientIDInvalid},
			"long ID":           {v5, connectPacket(v5, packet.Login{ClientID: bytes.Repeat(id, 1025)}), packet.ClientIDInvalid},
			"AUTH":              {v5, connectPacket(v5, packet.Login{}, text(packet.AuthenticationMethod, "SCRAM")), packet.BadAuthenticationMethod},
			"no token":          {v3, connectPacket(v3, packet.Login{ClientID: id}), packet.NotAuthorised},
			"wrong token":       {v3, connectPacket(v3, packet.Login{ClientID: id, UserName: token, Password: id}), packet.BadCredentials},
			"forbidden will":    {v5, connectPacket(v5, packet.Login{Password: token, Will: will}), packet.NotAuthorised},
		} {
			t.Log(name)
			client := w.dial(c.version)
			if client.Write(c.sent); c.code != silence {
				client.Expect(packet.ConnAck, c.code)
			}
			client.ExpectEnd(silence)
		}

		c := w.dial(v5)
		c.Connect(packet.Login{Password: token})
		require.NoError(t, w.Meta.ChangeIdentity(t.Context(), "reader", func() (*wire.Identity, error) { return nil, nil }))
		c.ExpectEnd(packet.NotAuthorised)
	})
}

func TestProtocolErrors(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		encode := func(p packet.Packet) []byte { return p.Append(nil, packet.V5) }
		for name, c := range map[string]struct {
			sent []byte
			code packet.Code
		}{
			"second CONNECT":  {connectPacket(packet.V5, packet.Login{}), packet.ProtocolError},
			"AUTH":            {encode(packet.Packet{Type: packet.Auth}), packet.ProtocolError},
			"malformed":       {[]byte("\x36\x00"), packet.MalformedPacket},
			"only announced":  {[]byte("\x30\x80\x80\x40"), packet.PacketTooLarge},
			"identifier":      {encode(message("a", "", 0, number(packet.SubscriptionIdentifier, 1))), packet.ProtocolError},
			"unknown alias":   {encode(message("", "", 0, number(packet.TopicAlias, 1))), packet.ProtocolError},
			"alias too large": {encode(message("a", "", 0, number(packet.TopicAlias, maxAliases+1))), packet.TopicAliasInvalid},
			"late expiry":     {encode(packet.Packet{Type: packet.Disconnect, Properties: packet.Properties{number(packet.SessionExpiry, 1)}}), packet.ProtocolError},
			"shared, no local": {
				encode(packet.Packet{Type: packet.Subscribe, ID: 1, Filters: []packet.Filter{{Text: []byte("$share/g/a"), NoLocal: true}}}), packet.ProtocolError,
			},
		} {
			t.Log(name)
			client := w.connect(packet.V5, "c", number(packet.MaximumPacketSize, 20)) // which leaves no room for a reason string
			client.Write(c.sent)
			require.Empty(t, client.Expect(packet.Disconnect, c.code).Properties)
			client.ExpectEnd(packet.Success)
		}
	})
}

func TestSessionExpiry(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.dial(packet.V5)
		told := c.Connect(packet.Login{}, number(packet.SessionExpiry, math.MaxUint32)).Properties
		require.EqualValues(t, maxExpiry.Seconds(), told.Number(packet.SessionExpiry, 0))
		require.EqualValues(t, protocol.DefaultMaxRecordBytes, told.Number(packet.MaximumPacketSize, 0))
		id := string(told.Find(packet.AssignedClientID).Data)

		next, present := w.resume(packet.V311, id)
		require.True(t, present)
		c.ExpectEnd(packet.SessionTakenOver)
		next.Close()
		time.Sleep(maxExpiry - time.Second)
		c, present = w.resume(packet.V5, id)
		require.True(t, present, "a persistent session of 3.1.1 gets the maximum")
		c.Send(packet.Packet{Type: packet.Disconnect, Properties: packet.Properties{number(packet.SessionExpiry, 5)}})
		c.ExpectEnd(packet.Success)
		time.Sleep(6 * time.Second)
		_, present = w.resume(packet.V5, id)
		require.False(t, present)
	})
}

func TestWillsAndKeepAlive(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		sub := w.connect(packet.V5, "sub")
		sub.Subscribe("will", 2)
		connect := func(payload string, delay uint32) *mqtttest.Client {
			c := w.dial(packet.V5)
			c.Connect(packet.Login{KeepAlive: 10, Will: &packet.Will{
				Message: message("will", payload, 1).Message, Properties: packet.Properties{number(packet.WillDelay, delay), user("a", "b")},
			}}, number(packet.SessionExpiry, 60))
			return c
		}
		connect("never", 0).Send(packet.Packet{Type: packet.Disconnect})
		connect("asked for", 0).Send(packet.Packet{Type: packet.Disconnect, Code: packet.DisconnectWithWill})
		got := sub.ExpectMessage("will", "asked for")
		require.Equal(t, []any{uint8(1), packet.Properties{user("a", "b")}}, []any{got.QoS, got.Properties})

		c := connect("silent", 20)
		time.Sleep(14 * time.Second)
		c.Ping()
		begun := time.Now()
		c.ExpectEnd(packet.KeepAliveTimeout)
		require.Equal(t, 15*time.Second, time.Since(begun))
		sub.ExpectMessage("will", "silent")
		require.InDelta(t, 35, time.Since(begun).Seconds(), 1)
	})
}

func TestClientsThatStallAreDropped(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		begun := time.Now()
		silent := w.dial(packet.V5)
		silent.Write([]byte{0x10})
		silent.ExpectEnd(packet.Success)
		require.Equal(t, loginTimeout, time.Since(begun))

		c, large := w.connect(packet.V5, "c"), message("a", strings.Repeat("x", 500<<10), 0)
		encoded := large.Append(nil, packet.V5)
		c.Write(encoded[:100])
		synctest.Wait()
		require.Zero(t, w.received(), "a header reserves nothing")
		c.Write(encoded[100 : 100<<10])
		require.InDelta(t, 90<<10, w.received(), 10<<10, "it holds no more than it has sent")
		c.ExpectEnd(packet.Success)
		require.Zero(t, w.received())

		deaf := w.connect(packet.V5, "deaf")
		accepted, err := deaf.Write(bytes.Repeat([]byte("\xc0\x00"), 1<<20))
		require.Error(t, err)
		require.Less(t, accepted, 5*maxAnswerBytes, "its answers must not pile up")
		require.Equal(t, 3, w.closed(reasonStalled))
	})
}

func TestMaxConnections(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		first := w.connect(packet.V5, "")
		for range w.server.cfg.Slots.Limit() - 2 {
			w.connect(packet.V5, "")
		}
		w.connect(packet.V5, "meter")
		w.connect(packet.V5, "meter") // It takes the place of its own connection.
		surplus := w.dial(packet.V5)
		surplus.Send(packet.Packet{Type: packet.Connect, Login: &packet.Login{Clean: true}})
		surplus.Expect(packet.ConnAck, packet.QuotaExceeded)
		surplus.Close()
		first.Close()
		require.Equal(t, 1, w.closed(reasonLimit))
		w.connect(packet.V5, "")
	})
}

func TestDrainAcknowledgesWhatItHasRead(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c, _ := w.resume(packet.V5, "c")
		time.AfterFunc(closeGrace/2, w.log.Hold())
		c.Send(message("a", "", 1))
		go w.server.Drain(t.Context())
		c.Expect(packet.PubAck, packet.Success)
		c.ExpectEnd(packet.ServerShuttingDown)
	})
}

func TestCloseDoesNotWaitForTheCluster(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c, _ := w.resume(packet.V5, "c")
		coordinator, _ := w.Partition(protocol.TopicPartition{Topic: backendtest.SessionsTopicID, Partition: sessionstore.PartitionOf("c")})
		defer coordinator.(*backendtest.Partition).Hold()()
		defer w.log.Hold()()
		c.Send(message("a", "", 1))
		begun := time.Now()
		w.server.Close()
		require.Equal(t, closeTimeout, time.Since(begun))
	})
}

func TestWebSocket(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		client := &http.Client{Transport: &http.Transport{
			DialContext: func(context.Context, string, string) (net.Conn, error) { return w.webSocket.dial(), nil },
		}}
		dial := func(origin string, subprotocols ...string) (*websocket.Conn, int) {
			ws, resp, _ := websocket.Dial(t.Context(), "ws://broker:8083/any/path", &websocket.DialOptions{
				HTTPClient: client, HTTPHeader: http.Header{"Origin": {origin}, "Cookie": {strings.Repeat("c", 2000)}}, Subprotocols: subprotocols,
			})
			return ws, resp.StatusCode
		}
		_, status := dial("https://other.example", "mqtt")
		require.Equal(t, http.StatusForbidden, status)
		_, status = dial("", "stomp")
		require.Equal(t, http.StatusBadRequest, status)

		ws, _ := dial("https://broker", "other", "mqtt")
		require.Equal(t, "mqtt", ws.Subprotocol())
		c := mqtttest.New(t, websocket.NetConn(t.Context(), ws, websocket.MessageBinary), packet.V5)
		login := connectPacket(packet.V5, packet.Login{})
		for _, frame := range [][]byte{login[:1], nil, login[1:5], append(login[5:], 0xc0)} {
			require.NoError(t, ws.Write(t.Context(), websocket.MessageBinary, frame))
		}
		c.Expect(packet.ConnAck, packet.Success)
		c.Write([]byte{0})
		c.Expect(packet.PingResp, packet.Success)

		time.Sleep(2 * stallTimeout)
		pong := make(chan error)
		go func() {
			err := ws.Ping(t.Context())
			ws.Write(t.Context(), websocket.MessageText, nil)
			pong <- err
		}()
		c.ExpectEnd(packet.Success)
		require.NoError(t, <-pong)
		require.Equal(t, 3, w.closed(reasonWebSocket))
	})
}

func TestOrigins(t *testing.T) {
	patterns := []string{"*.Example.com", "https://shop.test", "app.test:3000"}
	for origin, want := range map[string]bool{
		"": true, "http://localhost:3000": true, "http://127.0.0.1": true, "http://[::1]:80": true, "https://BROKER.test:444": true,
		"https://a.example.com:8443": true, "https://shop.test": true, "http://app.test:3000": true,
		"null": false, "https://example.com": false, "http://shop.test": false, "http://app.test": false, "http://localhost.other.test": false,
		"https://broker.test.other.test": false,
	} {
		require.Equal(t, want, allowsOrigin(origin, "broker.test:8083", true, patterns), origin)
	}
	require.False(t, allowsOrigin("http://other.test", "other.test:8083", false, nil), "a site that has pointed its name at the loopback interface")
	require.True(t, allowsOrigin("null", "broker.test", false, []string{"*"}))
}

func TestATakeoverDoesNotOvertakeTheLastPackets(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		old := w.dial(packet.V311)
		old.Connect(packet.Login{ClientID: []byte("c"), Clean: true, Will: &packet.Will{Message: message("a", "will", 1).Message}})
		last := message("a", "last", 0)
		time.AfterFunc(quietTime/2, func() { old.Write(append(last.Append(nil, packet.V311), 0xe0, 0)) }) // and DISCONNECT
		w.connect(packet.V311, "c")
		records := w.records(w.log)
		require.Len(t, records, 1)
		require.Equal(t, "last", string(records[0].Value))
	})
}

func TestKeepAliveAppliesWithinAPacket(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		large := message("a", strings.Repeat("x", 100<<10), 0)
		for _, sent := range []int{100, 40 << 10} {
			c, encoded := w.dial(packet.V5), large.Append(nil, packet.V5)
			c.Connect(packet.Login{KeepAlive: 2})
			c.Write(encoded[:sent])
			for i := range 3 { // a slow link is not a silent one
				time.Sleep(2 * time.Second)
				c.Write(encoded[sent+i:][:1])
			}
			begun := time.Now()
			c.ExpectEnd(packet.Success)
			require.Equal(t, 3*time.Second, time.Since(begun))
		}
	})
}
