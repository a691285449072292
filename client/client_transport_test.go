package client_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
)

func TestTransportAsText(t *testing.T) {
	for name, want := range map[string]client.Transport{"auto": client.TransportAuto, "quic": client.TransportQUIC, "tcp": client.TransportTCP} {
		var got client.Transport
		require.NoError(t, got.UnmarshalText([]byte(name)))
		require.Equal(t, want, got)
		text, err := got.MarshalText()
		require.NoError(t, err)
		require.Equal(t, name, string(text))
	}
	require.ErrorContains(t, new(client.Transport).UnmarshalText([]byte("udp")), "auto, quic or tcp")
	_, err := client.Connect(t.Context(), []string{"127.0.0.1:7400"}, client.WithTransport(3))
	require.ErrorContains(t, err, "unknown transport 3")
}

func TestUDPIsBlockedWhilePublishing(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		runSimulated(t, fmt.Sprint(nodes, " brokers"), func(t *testing.T) {
			fc := start(t, fakebroker.Config{Nodes: nodes, TCP: true, Relays: true, Rests: true})
			fc.CreateTopic("t", 1)
			var log bytes.Buffer
			c := connect(t, fc, client.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
			p, err := c.Producer(within(t), "t")
			require.NoError(t, err)
			publish(t, p, 0, 0, 10)
			time.Sleep(5 * time.Second)
			fc.BlockUDP(true)
			began := time.Now()
			publish(t, p, 0, 10, 10)
			require.Less(t, time.Since(began), 10*time.Second, "the client does not wait for the silent connections to end")
			require.NoError(t, c.Close(within(t)))
			require.Equal(t, sequence(20), values(fc, "t", 0))
			require.Equal(t, 1, strings.Count(log.String(), "falling back to TCP"))
		})
	}
}
