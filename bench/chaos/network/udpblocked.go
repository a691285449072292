package network

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// fallbackLimit bounds the pause in which a client notices that its QUIC connections are dead, and replaces them. The
// client tries each connection in turn, and then waits for up to 3 s in case the brokers are only slow.
var fallbackLimit = fault.Limit{Max: 8 * time.Second}

// udpBlockedFor is longer than fallbackLimit, so a client that only waits for UDP to return fails.
var udpBlockedFor = fault.Seconds(10, 12)

// udpBlockedKind drops all datagrams of clients, as a firewall does that is switched on in the middle of a run.
var udpBlockedKind = fault.Kind{Name: "udp-blocked", Traits: fault.Proxies | fault.Fallback, New: func(s *fault.Stage) fault.Fault {
	requireFallback(s)
	return &udpBlocked{newFronted(s, "udp-blocked", "client_tcp_to_target_bytes", func(f *fronted, _ []int) error {
		for _, u := range f.udp {
			u.Set(blackhole)
		}
		return nil
	})}
}}

// killWithoutUDPKind kills brokers in a network that has dropped all datagrams since before the first client connected.
var killWithoutUDPKind = fault.Kind{Name: "kill-without-udp", Traits: fault.Proxies | fault.Fallback, New: func(s *fault.Stage) fault.Fault {
	requireFallback(s)
	FrontsOf(s).udpAtRest = blackhole
	return fault.Kill{}
}}

func requireFallback(s *fault.Stage) {
	if s.Transport != client.TransportAuto {
		s.Require(fmt.Errorf("it tests the fallback, which --transport %v turns off", s.Transport))
	}
}

type udpBlocked struct{ *fronted }

// Prove requires lost datagrams only of the run as a whole, because clients may still use TCP after an earlier injection.
func (u *udpBlocked) Prove(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	if u.counts()["udp_to_target_blackholed"] == 0 {
		return errors.New("udp-blocked did nothing: no client sent a datagram")
	}
	return u.fronted.Prove(ctx, c, victims)
}
