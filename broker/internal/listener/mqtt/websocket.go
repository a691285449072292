package mqtt

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"github.com/trunkline/trunkline/broker/internal/listener/accept"
)

const (
	subprotocol = "mqtt"
	// frameBufferBytes is the size of a WebSocket's two buffers. Those of an http.Server are eight times as large.
	frameBufferBytes = 512
	// upgradeTimeout bounds the whole HTTP request. The socket's own timeouts restart with every byte.
	upgradeTimeout = 30 * time.Second
)

// subprotocols adds the name that clients of MQTT 3.1 offer.
var subprotocols = []string{subprotocol, "mqttv3.1"}

// webSocket is a stream of the bytes of binary messages, whose boundaries mean nothing.
type webSocket struct {
	conn    *websocket.Conn
	frames  io.Writer              // the layer below conn
	pong    atomic.Pointer[[]byte] // the frame that answers the latest ping, until it is sent
	message io.Reader              // nil between messages
}

func (w *webSocket) Read(b []byte) (int, error) {
	for {
		if w.message == nil {
			kind, message, err := w.conn.Reader(context.Background())
			if err != nil {
				return 0, err
			}
			if kind != websocket.MessageBinary {
				return 0, failf(reasonWebSocket, "the client has sent a text message")
			}
			w.message = message
		}
		n, err := w.message.Read(b)
		if errors.Is(err, io.EOF) {
			w.message = nil
		} else if err != nil {
			return 0, err // the bytes of an incomplete read are still masked
		}
		if n > 0 {
			return n, nil
		}
	}
}

func (w *webSocket) Write(b []byte) (int, error) {
	if err := w.conn.Write(context.Background(), websocket.MessageBinary, b); err != nil {
		return 0, err
	}
	return len(b), nil
}

// answerPing sends the pong that is due, if any. The writer calls it between messages, because the library would close a
// connection on which a pong waits for five seconds.
func (w *webSocket) answerPing() {
	if frame := w.pong.Swap(nil); frame != nil {
		_, _ = w.frames.Write(*frame) // the next read or write fails too
	}
}

// acceptOptions leaves pings to the writer. Neither they nor pongs replace the keep-alive, because a proxy may send them.
func (w *webSocket) acceptOptions(c *conn) *websocket.AcceptOptions {
	return &websocket.AcceptOptions{
		Subprotocols: subprotocols, InsecureSkipVerify: true, // upgrade checks the origin
		OnPongReceived: func(context.Context, []byte) { c.socket.discount() },
		OnPingReceived: func(_ context.Context, payload []byte) bool {
			const finalPong = 0x8A
			w.pong.Store(new(append([]byte{finalPong, byte(len(payload))}, payload...)))
			c.socket.discount()
			c.Wake()
			return false
		},
	}
}

// close sends the closing frame, and waits for that of the client.
func (w *webSocket) close() { _ = w.conn.Close(websocket.StatusNormalClosure, "") }

// upgrade answers the HTTP request with which a WebSocket begins.
func (c *conn) upgrade(stream io.ReadWriter, secure bool) (*webSocket, error) {
	w := &upgrader{
		conn: layered{c.socket, stream}, header: http.Header{},
		buffers: bufio.NewReadWriter(
			bufio.NewReaderSize(io.LimitReader(stream, maxLoginBytes), frameBufferBytes), bufio.NewWriterSize(stream, frameBufferBytes)),
	}
	overdue := time.AfterFunc(upgradeTimeout, func() { _ = c.socket.Close() })
	r, err := http.ReadRequest(w.buffers.Reader)
	overdue.Stop()
	if accept.Abandoned(err) {
		return nil, err
	} else if err != nil {
		return nil, failf(reasonWebSocket, "the client has sent no valid HTTP request: %.200s", err.Error())
	}
	local, _ := netip.ParseAddrPort(c.socket.LocalAddr().String())
	ws := &webSocket{frames: stream}
	switch origin := r.Header.Get("Origin"); {
	case !allowsOrigin(origin, r.Host, secure || !local.Addr().IsLoopback(), c.server.cfg.Origins):
		err = fmt.Errorf("pages of %.200q may not connect: add the site to mqtt.websocket_origins", origin)
		http.Error(w, err.Error(), http.StatusForbidden)
	case !offersSubprotocol(r):
		err = fmt.Errorf("this port serves only WebSocket clients that offer the subprotocol %s", subprotocol)
		http.Error(w, err.Error(), http.StatusBadRequest)
	default:
		ws.conn, err = websocket.Accept(w, r, ws.acceptOptions(c))
	}
	if flushed := w.buffers.Flush(); err != nil {
		return nil, failf(reasonWebSocket, "%.400s", err.Error())
	} else if flushed != nil {
		_ = ws.conn.CloseNow()
		return nil, flushed
	}
	ws.conn.SetReadLimit(-1) // a message is never held as a whole
	return ws, nil
}

func offersSubprotocol(r *http.Request) bool {
	offered := strings.Split(strings.Join(r.Header.Values("Sec-WebSocket-Protocol"), ","), ",")
	return slices.ContainsFunc(offered, func(name string) bool { return slices.Contains(subprotocols, strings.TrimSpace(name)) })
}

// allowsOrigin reports whether a page may connect. A browser lets any page open a WebSocket, and lends it the user's place
// in the network and client certificate. A request without an origin does not come from a browser.
//
// Pages on the loopback interface may connect, and so may those of the broker's own host name if trustHost is set. It is
// not set for plain text on the loopback interface, because any site can point its own name there. A pattern is that of
// path.Match, and applies to the origin, to its host and port, and to its host.
func allowsOrigin(origin, host string, trustHost bool, patterns []string) bool {
	origin = strings.ToLower(origin)
	u, err := url.Parse(origin)
	if err != nil {
		return false
	}
	name := u.Hostname()
	addr, _ := netip.ParseAddr(name)
	if origin == "" || name == "localhost" || addr.IsLoopback() || trustHost && name != "" && strings.EqualFold(name, (&url.URL{Host: host}).Hostname()) {
		return true
	}
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		return slices.ContainsFunc([]string{origin, u.Host, name}, func(form string) bool {
			matches, _ := path.Match(strings.ToLower(pattern), form)
			return matches
		})
	})
}

// layered is a socket that is read and written through another layer, such as TLS.
type layered struct {
	net.Conn
	stream io.ReadWriter
}

func (l layered) Read(b []byte) (int, error)  { return l.stream.Read(b) }
func (l layered) Write(b []byte) (int, error) { return l.stream.Write(b) }

// upgrader is the http.ResponseWriter of a connection's only request. Doing without an http.Server gives WebSockets the
// same limits, timeouts and checks of certificates as the other transports.
type upgrader struct {
	conn    net.Conn
	buffers *bufio.ReadWriter
	header  http.Header
}

func (u *upgrader) Header() http.Header         { return u.header }
func (u *upgrader) Write(b []byte) (int, error) { return u.buffers.Write(b) }

func (u *upgrader) WriteHeader(status int) {
	if status != http.StatusSwitchingProtocols {
		u.header.Set("Connection", "close") // which also ends the body
	}
	head := bytes.NewBufferString(fmt.Sprintf("HTTP/1.1 %d %s\r\n", status, http.StatusText(status)))
	_ = u.header.Write(head)
	_, _ = u.buffers.Write(append(head.Bytes(), "\r\n"...)) // Flush reports a failure
}

func (u *upgrader) Hijack() (net.Conn, *bufio.ReadWriter, error) { return u.conn, u.buffers, nil }
