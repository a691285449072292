package broker

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/protocol"
)

func TestMQTTWillsAcrossAStopOfTheWholeCluster(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		configure := func(cfg Config) Config {
			cfg.MQTT = MQTTConfig{Listen: "127.0.0.1:0", WillGrace: 3 * time.Second}
			return cfg
		}
		p := newClusterWith(t, 3, configure)
		defer p.closeAll()
		connect := func(at protocol.BrokerID, id string) *mqtttest.Client {
			c, will := mqttDialer{t: t}.tcp(p.brokers[at]), mqtttest.Message("offline/"+id, id, 1)
			will.Retain = true
			c.SetDeadline(time.Now().Add(4 * soon))
			c.Connect(packet.Login{ClientID: []byte(id), Clean: true, Will: &packet.Will{Message: will.Message}})
			return c
		}
		startMajority := func() {
			p.open(configure(p.founder(1)))
			p.open(configure(p.founder(2)))
			p.await("ready", p.ready)
		}
		for _, id := range []string{"early", "late", "gone"} {
			connect(3, id)
		}
		for _, m := range p.members {
			ctx, cancel := context.WithTimeout(t.Context(), DrainLimit)
			_ = p.brokers[m.ID].Drain(ctx) // the last broker has no successor
			cancel()
			p.close(m.ID)
		}
		time.Sleep(5 * time.Second)
		startMajority()
		connect(1, "early")
		time.Sleep(15 * time.Second) // the leases end
		c := connect(2, "late")
		c.Subscribe("offline/+", 0)
		c.ExpectMessage("offline/gone", "gone")
		time.Sleep(2 * time.Second)
		c.Ping()
		p.await("the stop is forgotten", func() bool { return p.brokers[1].restartGrace(time.Time{}) == 0 })

		p.closeAll()
		startMajority()
		require.Zero(t, p.brokers[1].restartGrace(time.Time{}), "the last stop was not planned")
	})
}
