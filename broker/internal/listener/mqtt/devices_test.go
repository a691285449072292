package mqtt

import (
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
)

func TestVersion31ResumesItsSession(t *testing.T) {
	simulate(t, func(_ *testing.T, w *world) {
		c, _ := w.resume(packet.V31, "meter")
		c.Subscribe("a", 2)
		c.Send(packet.Packet{Type: packet.Disconnect})
		c.ExpectEnd(packet.Success)
		w.connect(packet.V31, "app").Publish(mqtttest.Message("a", "1", 2))
		c, _ = w.resume(packet.V31, "meter")
		c.Acknowledge(c.ExpectMessage("a", "1"))
	})
}

func TestBridgeGetsRetainFlagsButNotItsOwnMessages(t *testing.T) {
	for _, v := range []packet.Version{packet.V31, packet.V311} {
		simulate(t, func(t *testing.T, w *world) {
			bridge := w.dial(v)
			bridge.Connect(packet.Login{ClientID: []byte("site"), Bridge: true})
			bridge.Subscribe("site/#", 1)
			bridge.Publish(mqtttest.Message("site/door", "open", 1))
			idle(bridge)
			config := mqtttest.Message("site/config", "new", 1)
			config.Retain = true
			w.connect(packet.V5, "centre").Publish(config)
			require.True(t, bridge.ExpectMessage("site/config", "new").Retain)
		})
	}
}

func TestEvacuationIsGradualAndCanBeCancelled(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		for i := range w.server.cfg.Ports {
			w.server.cfg.Ports[i].Reopen = func() (net.Listener, error) { return newPipeListener(), nil }
		}
		for range 8 {
			w.connect(packet.V5, "")
		}
		w.server.Evacuate(true)
		time.Sleep(3*evacuationPause + evacuationPause/2)
		w.server.Evacuate(false)
		time.Sleep(time.Minute)
		require.Equal(t, 3, w.closed(packet.ServerShuttingDown.String()))
	})
}
