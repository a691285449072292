package world

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/internal/sockets"
)

// With the setting "listeners", applications use named listeners behind a proxy, and the operator uses the default ones.
const outsideOffset = 10 // from the port of a default listener to that of the named one

func (w *world) addListeners(cfg *broker.Config, host int) {
	if !w.config.Has("listeners") {
		return
	}
	cfg.Auth.Anonymous = !w.config.Has("access") // a listener behind a proxy counts as open to the network
	add := func(protocol string, port uint16) {
		l := broker.ListenerConfig{
			Name: "outside", Protocol: protocol, Listen: endpoint(host, port), Plaintext: protocol != "native",
			Logins: []string{"anonymous"}, ProxyProtocolFrom: []string{"127.0.0.0/16"},
		}
		if w.config.Has("access") {
			l.Logins = []string{"token", "password"}
		}
		cfg.Listeners = append(cfg.Listeners, l)
	}
	add("native", clientPort+outsideOffset)
	if w.config.Has("kafka") {
		add("kafka", kafkaPort+outsideOffset)
	}
	if cfg.MQTT.Listen = ""; w.config.Has("mqtt") {
		add("mqtt", mqttPort)
	}
}

// seeds returns the addresses that an application or the operator is given, for the port of a default listener.
func (w *world) seeds(port uint16, application bool) (addrs []string) {
	for _, s := range w.sites {
		addrs = append(addrs, w.endpointsOf(s, w.portFor(port, application))...)
	}
	return addrs
}

func (w *world) portFor(port uint16, application bool) uint16 {
	if application && w.config.Has("listeners") {
		return port + outsideOffset
	}
	return port
}

// networkOf returns the network through which an application dials.
func (w *world) networkOf(a *app) sockets.Network {
	if !w.config.Has("listeners") {
		return a.sockets
	}
	return proxiedNetwork{a.sockets, w}
}

// proxiedNetwork records where an application connects, and begins its TCP connections as a proxy would.
type proxiedNetwork struct {
	sockets.Network
	w *world
}

func (n proxiedNetwork) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	to, _ := netip.ParseAddrPort(addr)
	dial := model.Dial{Address: addr, Given: "outside"}
	if to.Port() == mqttPort || to.Port() >= clientPort+outsideOffset {
		dial.Reached = "outside"
	}
	n.w.update(func() { n.w.history.Dials = append(n.w.history.Dials, dial) })
	conn, err := n.Network.DialContext(ctx, network, addr)
	if err == nil && network == "tcp" {
		from := netip.MustParseAddrPort(conn.LocalAddr().String())
		fmt.Fprintf(conn, "PROXY TCP4 %s %s %d %d\r\n", from.Addr(), to.Addr(), from.Port(), to.Port()) // the next write fails too
	}
	return conn, err
}
