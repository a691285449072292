package mqtt

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/listener/accept"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/internal/budget"
)

// slowLink carries 50 bytes every 5 seconds.
type slowLink struct{ net.Conn }

func (l slowLink) Read(b []byte) (int, error) {
	time.Sleep(5 * time.Second)
	return l.Conn.Read(b[:min(len(b), 50)])
}

func (l slowLink) Write(b []byte) (int, error) {
	for part := range slices.Chunk(b, 50) {
		time.Sleep(5 * time.Second)
		if _, err := l.Conn.Write(part); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

func selfSigned(t *testing.T) *tls.Config {
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	require.NoError(t, err)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: private}}, SessionTicketsDisabled: true}
}

func overWebSocket(t *testing.T, link net.Conn) net.Conn {
	ws, _, err := websocket.Dial(t.Context(), "ws://broker", &websocket.DialOptions{Subprotocols: []string{"mqttv3.1"}, HTTPClient: &http.Client{
		Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return link, nil }},
	}})
	require.NoError(t, err)
	return websocket.NetConn(t.Context(), ws, websocket.MessageBinary)
}

func TestSlowLinksAreNotCutOff(t *testing.T) {
	for _, transport := range []Transport{TCP, TLS, WebSocket} {
		simulate(t, func(t *testing.T, w *world) {
			near, far := net.Pipe()
			defer near.Close()
			var link net.Conn = slowLink{near}
			var secure *tls.Config
			if transport == TLS {
				link, secure = tls.Client(link, &tls.Config{InsecureSkipVerify: true}), selfSigned(t)
			}
			if w.server.admit(far, nil, &Port{Policy: accept.Policy{TLS: secure}, Transport: transport}); transport == WebSocket {
				link = overWebSocket(t, link)
			}
			c, payload := mqtttest.New(t, link, packet.V311), strings.Repeat("x", 20<<10)
			c.Connect(packet.Login{ClientID: []byte(payload[:1000]), KeepAlive: 10})
			c.Subscribe("a", 0)
			c.Send(message("a", payload, 0))
			c.ExpectMessage("a", payload)
			c.Ping()
		})
	}
}

func TestPingsKeepAClientWhoseReadsAreHidden(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		link := w.webSocket.dial()
		c := mqtttest.New(t, overWebSocket(t, link), packet.V5)
		c.Connect(packet.Login{KeepAlive: 60})
		c.Subscribe("a", 0)
		c.Send(message("a", "unread", 0))
		webSocketPing := []byte{0x89, 0x80, 1, 2, 3, 4}
		for range 10 {
			time.Sleep(time.Minute)
			link.Write(webSocketPing)
			c.Send(packet.Packet{Type: packet.PingReq})
		}
		time.Sleep(89 * time.Second)
		link.Write(webSocketPing)
		require.Zero(t, w.closed(packet.KeepAliveTimeout.String()))
		time.Sleep(2 * time.Second)
		require.Equal(t, 1, w.closed(packet.KeepAliveTimeout.String()))
	})
}

func TestUploadsThatFillTheBudgetFinish(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.server.cfg.Budgets().MQTTReadAhead = budget.NewPool("test", "bytes", 100<<10)
		large := message("a", strings.Repeat("x", 100<<10), 1)
		encoded, clients := large.Append(nil, packet.V5), []*mqtttest.Client{w.connect(packet.V5, "a"), w.connect(packet.V5, "b")}
		for _, part := range [][]byte{encoded[:50<<10], encoded[50<<10:]} {
			for _, c := range clients {
				c.Write(part)
			}
		}
		for _, c := range clients {
			c.Expect(packet.PubAck, packet.Success)
		}
		synctest.Wait()
		require.Zero(t, w.received())
	})
}
