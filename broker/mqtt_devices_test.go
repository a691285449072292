package broker

import (
	"fmt"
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
