package broker

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/protocol"
)

func TestMQTTPacketOfTheAnnouncedSize(t *testing.T) {
	skipIfShort(t)
	for _, maxBatch := range []Bytes{64 << 10, 256 << 10} {
		simulate(t, func(t *testing.T) {
			p := newClusterWith(t, 2, func(cfg Config) Config {
				cfg.MQTT.Listen, cfg.Limits.MaxRecord, cfg.Limits.MaxBatch = "127.0.0.1:0", 64<<10, maxBatch
				return cfg
			})
			defer p.closeAll()
			name, alias := strings.Repeat("n", protocol.MaxKeyBytes), packet.Property{ID: packet.TopicAlias, Number: 1}
			properties := []packet.Property{alias, {ID: packet.MessageExpiry, Number: 600}}
			for range 240 {
				properties = append(properties, packet.Property{ID: packet.UserProperty, Name: []byte("trunkline-x")})
			}
			for i := range uint8(6) { // each QoS through each broker
				c := mqttDialer{t: t}.tcp(p.brokers[p.members[i%2].ID])
				login := packet.Login{ClientID: fmt.Appendf(nil, "%0*d", backend.MaxSessionIDBytes, i)}
				size := int(c.Connect(login, packet.Property{ID: packet.SessionExpiry, Number: 60}).Properties.Number(packet.MaximumPacketSize, 0))
				require.Equal(t, min(64<<10, int(maxBatch)-backend.SessionRecordOverhead), size)
				c.Publish(mqtttest.Message(name, "", 1, alias))
				m := mqtttest.Message("", strings.Repeat(fmt.Sprint(i), size), i%3, properties...)
				m.Payload, m.Retain = m.Payload[m.PublishSize(packet.V5)-size:], true
				require.Equal(t, size, m.PublishSize(packet.V5))
				c.Publish(m)
				c.Subscribe("#", 0)
				c.ExpectMessage(name, string(m.Payload))
				m.QoS = 0
				c.Publish(m)
				c.ExpectMessage(name, string(m.Payload))
				c.Close()
			}
		})
	}
}

func TestDrainMovesMQTTClients(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newClusterWith(t, 3, func(cfg Config) Config {
			if cfg.Broker != 3 {
				cfg.MQTT.Listen = "127.0.0.1:0"
			}
			return cfg
		})
		defer p.closeAll()
		ctx, dial := t.Context(), mqttDialer{t: t}
		sdk := p.sdk(ctx)
		defer sdk.Close(ctx)
		accepts := func() bool {
			conn, err := dialTCP(p.brokers[1].MQTTAddrs().TCP)
			return err == nil && conn.Close() == nil
		}
		moved, stays := dial.tcp(p.brokers[1]), dial.tcp(p.brokers[2])
		moved.Connect(packet.Login{})
		stays.Connect(packet.Login{})
		require.NoError(t, sdk.Admin().SetBrokerState(ctx, 1, protocol.BrokerDrained))
		moved.ExpectEnd(packet.ServerShuttingDown)
		require.False(t, accepts())

		require.NoError(t, sdk.Admin().SetBrokerState(ctx, 2, protocol.BrokerDrained))
		require.Eventually(t, accepts, soon, 10*time.Millisecond, "no active broker has a listener")
		time.Sleep(mqttPeerPoll)
		stays.Ping()
		require.NoError(t, sdk.Admin().SetBrokerState(ctx, 1, protocol.BrokerActive))
		stays.ExpectEnd(packet.ServerShuttingDown)
		dial.tcp(p.brokers[1]).Connect(packet.Login{})
	})
}

func TestMQTTWillsAndEventsAcrossARestart(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		cfg := alone(tempDir(t))
		cfg.MQTT = MQTTConfig{Listen: "127.0.0.1:0", EventsTopic: "presence", WillGrace: 3 * time.Second}
		var b *Broker
		start := func() {
			b = open(t, cfg)
			require.Eventually(t, func() bool { return b.Ready() == nil }, soon, 10*time.Millisecond)
		}
		connect := func(id string, device bool) *mqtttest.Client {
			conn, err := dialTCP(b.MQTTAddrs().TCP)
			require.NoError(t, err)
			conn.SetDeadline(time.Now().Add(soon))
			c, login := mqtttest.New(t, conn, packet.V311), packet.Login{ClientID: []byte(id), Clean: device}
			if device {
				login.Will = &packet.Will{Message: mqtttest.Message("offline", id, 1).Message}
			}
			c.Connect(login)
			return c
		}
		start()
		const name = "$SYS/clients/back%2F%23"
		connect("wills", false).Subscribe("offline", 1)
		connect("events", false).Subscribe(name, 1)
		connect("back/#", true)
		connect("gone", true)
		presence, _ := b.meta.Image().TopicNamed("presence")
		sessions, _ := b.meta.Image().TopicNamed(protocol.SessionsTopic)
		require.Less(t, presence.ID, sessions.ID, "a login must not be possible before its event has a topic")
		require.NoError(t, b.Drain(t.Context()))
		require.NoError(t, b.Close())
		time.Sleep(2 * cfg.MQTT.WillGrace)

		start()
		defer b.Close()
		back, wills := connect("back/#", true), connect("wills", false)
		wills.ExpectMessage("offline", "gone")
		time.Sleep(cfg.MQTT.WillGrace)
		wills.Ping()
		for _, forged := range []string{name, "$SYS/clients/$x", "$SYS/clients/", "$SYS/clients"} {
			c := connect("other", false)
			c.Send(mqtttest.Message(forged, "{}", 1))
			c.ExpectEnd(packet.Success)
		}
		back.Close()
		wills.ExpectMessage("offline", "back/#")
		events := connect("events", false)
		for _, want := range []string{"connected ", "disconnected server_shutting_down", "connected ", "disconnected connection_lost"} {
			var e struct{ Event, Reason string }
			require.NoError(t, json.Unmarshal(events.Next().Payload, &e))
			require.Equal(t, want, e.Event+" "+e.Reason)
		}
	})
}

func TestMQTTSlowReaderOverQUIC(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		cfg := alone(tempDir(t))
		cfg.MQTT.QUICListen, cfg.Limits.MaxRecord = "127.0.0.1:0", 3<<20
		b := open(t, cfg)
		defer b.Close()
		require.Eventually(t, func() bool { return b.Ready() == nil }, soon, 10*time.Millisecond)
		c := mqttDialer{t, t.Context(), &tls.Config{InsecureSkipVerify: true}}.quic(b)
		c.Connect(packet.Login{KeepAlive: 4})
		c.Subscribe("a", 0)
		var payload []byte
		for len(payload) < 2<<20 {
			payload = fmt.Append(payload, len(payload))
		}
		m := mqtttest.Message("a", string(payload), 0)
		c.Send(m)
		for want := range slices.Chunk(m.Append(nil, packet.V5), 256<<10) { // for longer than its keep-alive
			time.Sleep(1500 * time.Millisecond)
			got := make([]byte, len(want))
			_, err := io.ReadFull(c, got)
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
		c.Ping()
	})
}
