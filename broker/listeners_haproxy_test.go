package broker

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/client"
)

const haproxyConfig = `global
  maxconn 100
defaults
  mode tcp
  timeout connect 1m
  timeout client 1h
  timeout server 1h
listen kafka
  bind fd@3
  server b1 %s send-proxy-v2 check
listen mqtt
  bind fd@4
  server b1 %s send-proxy check
listen native
  bind fd@5
  server b1 %s send-proxy-v2 check
`

// behindHAProxy starts a broker and HAProxy, and returns HAProxy's address for each protocol.
func behindHAProxy(t *testing.T, log *lines) (*Broker, map[string]string) {
	program := os.Getenv("HAPROXY")
	if program == "" {
		t.Skip("run `make haproxy`")
	}
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	haproxy, front := exec.CommandContext(t.Context(), program, "-db", "-f", file), map[string]string{}
	haproxy.Stderr = t.Output()
	cfg := alone(t.TempDir())
	cfg.Auth, cfg.Logger = AuthConfig{AccessControl: true, AuditTopic: "audit"}, slog.New(slog.NewTextHandler(log, nil))
	for _, protocol := range []string{"kafka", "mqtt", "native"} {
		port, err := net.Listen("tcp", anyPort)
		require.NoError(t, err)
		defer port.Close()
		socket, err := port.(*net.TCPListener).File()
		require.NoError(t, err)
		defer socket.Close()
		haproxy.ExtraFiles, front[protocol] = append(haproxy.ExtraFiles, socket), port.Addr().String()
		cfg.Listeners = append(cfg.Listeners, ListenerConfig{
			Name: "lb", Protocol: protocol, Listen: anyPort, Advertise: front[protocol], ProxyProtocolFrom: []string{"127.0.0.1"},
		})
	}
	b := open(t, cfg)
	require.Eventually(t, func() bool { return b.meta.Image().Access.On && b.CheckLocalToken() == nil }, soon, 10*time.Millisecond)
	text := fmt.Appendf(nil, haproxyConfig, b.ListenerAddr("kafka", "lb"), b.ListenerAddr("mqtt", "lb"), b.ListenerAddr("native", "lb"))
	require.NoError(t, os.WriteFile(file, text, 0o600))
	require.NoError(t, haproxy.Start())
	t.Cleanup(func() { haproxy.Wait() })
	return b, front
}

func TestBehindHAProxy(t *testing.T) {
	const kafkaHost, mqttHost = "127.0.0.71", "127.0.0.72"
	var log lines
	b, front := behindHAProxy(t, &log)
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	token, err := os.ReadFile(b.dir.File(datadir.OperatorTokenFile))
	require.NoError(t, err)
	token = bytes.TrimSpace(token)
	from := func(host string) *tls.Dialer {
		secure := trusting(b)
		secure.MaxVersion = tls.VersionTLS12
		return &tls.Dialer{NetDialer: &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(host)}}, Config: secure}
	}

	kafka, err := kgo.NewClient(kgo.SeedBrokers(front["kafka"]), kgo.Dialer(from(kafkaHost).DialContext),
		kgo.SASL(plain.Auth{User: "operator", Pass: string(token)}.AsMechanism()), kgo.MetadataMinAge(10*time.Millisecond))
	require.NoError(t, err)
	defer kafka.Close()
	_, err = kadm.NewClient(kafka).CreateTopic(ctx, 1, 1, nil, "mqtt")
	require.NoError(t, err)
	device := mqttDialer{t: t}.client(from(mqttHost).Dial("tcp", front["mqtt"]))
	device.Connect(packet.Login{Password: token})
	device.Subscribe("a", 1)
	require.NoError(t, kafka.ProduceSync(ctx, &kgo.Record{Topic: "mqtt", Key: []byte("a"), Value: []byte("hello")}).FirstErr())
	device.ExpectMessage("a", "hello")
	mistyped := mqttDialer{t: t}.client(from(mqttHost).Dial("tcp", front["mqtt"]))
	mistyped.Send(packet.Packet{Type: packet.Connect, Login: &packet.Login{Password: []byte("wrong")}})
	mistyped.Expect(packet.ConnAck, packet.BadCredentials)

	sdk, err := client.Connect(ctx, []string{front["native"]}, trust(b), client.WithToken(token), client.WithTransport(client.TransportTCP))
	require.NoError(t, err)
	defer sdk.Close(ctx)
	clients, err := sdk.Admin().ConnectedClients(ctx)
	require.NoError(t, err)
	var audit *client.Reader
	require.Eventually(t, func() bool { audit, err = sdk.Reader(ctx, "audit"); return err == nil }, soon, 10*time.Millisecond)
	events := ""
	for _, host := range []string{kafkaHost, mqttHost} {
		require.Contains(t, fmt.Sprint(clients), host+":")
		for !strings.Contains(events, `"remote":"`+host+":") {
			m, err := audit.Receive(ctx)
			require.NoError(t, err, "%s is not in the audit log: %s", host, events)
			events += string(m.Value)
		}
	}
	require.Zero(t, log.count("PROXY protocol header"), "health checks are no cause for a warning")
}
