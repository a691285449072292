package broker

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheTCPPortMayBelongToAnotherListener(t *testing.T) {
	simulate(t, func(t *testing.T) {
		addr := free(t)
		cfg := alone(tempDir(t))
		cfg.Listen, cfg.MQTT.Listen, cfg.ListenTCP = addr, addr, tcpOn
		_, err := Open(t.Context(), cfg)
		require.ErrorContains(t, err, "listen_tcp")

		cfg.ListenTCP = ""
		b := open(t, cfg)
		require.Error(t, b.listener.TCPError())
		require.NoError(t, b.Close())

		cfg.MQTT.Listen, cfg.ListenTCP = "", tcpOff
		b = open(t, cfg)
		l, err := host.Network.Listen("tcp", cfg.Listen)
		require.NoError(t, err, "the port stays free")
		require.NoError(t, l.Close())
		require.NoError(t, b.Close())
	})
}

func TestTheTCPPortMayBelongToAnotherMember(t *testing.T) {
	cfg := Config{Broker: 1, Members: []Member{
		{ID: 1, Listen: "127.0.0.1:7001", Raft: "127.0.0.1:7002"},
		{ID: 2, Listen: "127.0.0.1:7003", Raft: "127.0.0.1:7001"},
	}}.WithDefaults()
	require.ErrorContains(t, cfg.tcpPortOfMember(), "broker 2")
	cfg.Members[1].Raft = "127.0.0.2:7001"
	require.NoError(t, cfg.tcpPortOfMember())
}
