package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/proxy"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/ports"
)

// Fronts are proxies before every broker, one for each transport of its clients and one for the other brokers. Faults of the network of one run
// share them. They belong to the goroutine of the run.
type Fronts struct {
	seed      uint64
	dir       string             // of the cluster
	udp       map[int]*proxy.UDP // for clients
	clientTCP map[int]*proxy.TCP // for clients, on the same port number
	tcp       map[int]*proxy.TCP // for brokers

	udpAtRest proxy.UDPSettings // what the UDP proxies do between faults
}

// FrontsOf returns those of a run, which stand before its brokers when the cluster is made.
func FrontsOf(s *fault.Stage) *Fronts {
	return fault.Shared(s, func(s *fault.Stage) *Fronts {
		f := &Fronts{seed: s.Seed, udp: map[int]*proxy.UDP{}, clientTCP: map[int]*proxy.TCP{}, tcp: map[int]*proxy.TCP{}}
		s.Prepare(func(_ context.Context, spec *localcluster.Spec) error {
			f.dir, spec.Front = spec.Dir, f.open
			return nil
		})
		s.Defer(f.close)
		return f
	})
}

func (f *Fronts) open(b localcluster.Broker) (listen, raft string, err error) {
	addrs, err := ports.Reserve(filepath.Join(f.dir, "fronts", strconv.Itoa(b.ID)), 2) // a front closes while its broker is away
	if err != nil {
		return "", "", err
	}
	u, err := proxy.NewUDP(proxy.UDPConfig{Listen: addrs[0].String(), Target: b.Listen, Seed: f.seed<<8 | uint64(b.ID)})
	if err != nil {
		return "", "", err
	}
	f.udp[b.ID] = u
	u.Set(f.udpAtRest)
	if f.clientTCP[b.ID], err = proxy.NewTCP(proxy.TCPConfig{Listen: u.Addr(), Target: b.Listen}); err != nil {
		return "", "", err
	}
	var t *proxy.TCP
	t, err = proxy.NewTCP(proxy.TCPConfig{
		Listen: addrs[1].String(), Target: b.Raft,
		Who: func(from netip.AddrPort) int { return f.dialler(from, t.Addr()) },
	})
	if err != nil {
		return "", "", err
	}
	f.tcp[b.ID] = t
	return u.Addr(), t.Addr(), nil
}

// dialler returns the broker that has a connection from one address to a front; 0: not known. Its process is found by its
// socket, since a broker dials from any port, and what it says of itself is encrypted.
func (f *Fronts) dialler(from netip.AddrPort, front string) int {
	c, err := localcluster.Open(f.dir)
	if err != nil {
		return 0
	}
	to, err := netip.ParseAddrPort(front)
	if err != nil {
		return 0
	}
	ids, pids := map[int]int{}, []int{}
	for _, b := range c.Brokers() {
		if b.PID != 0 {
			ids[b.PID] = b.ID
			pids = append(pids, b.PID)
		}
	}
	pid, err := proxy.DialledBy(from, to, pids)
	if err != nil {
		return 0
	}
	return ids[pid]
}

// Heal ends all faults of the proxies.
func (f *Fronts) Heal() error {
	var errs []error
	for id := range f.udp {
		f.udp[id].Set(f.udpAtRest)
		errs = append(errs, f.clientTCP[id].Set(proxy.TCPSettings{}), f.tcp[id].Set(proxy.TCPSettings{}))
	}
	return errors.Join(errs...)
}

// counts returns the counters of all fronts, summed. Those for clients have "udp_" or "client_tcp_" before the name, and the
// others "tcp_". The counters "clients_..." show that a fault has hit clients, whichever transport they use.
func (f *Fronts) counts() map[string]int64 {
	all := map[string]int64{}
	for id := range f.udp {
		for name, n := range f.udp[id].Counts() {
			all["udp_"+name] += n
		}
		for name, n := range f.clientTCP[id].Counts() {
			all["client_tcp_"+name] += n
		}
		for name, n := range f.tcp[id].Counts() {
			all["tcp_"+name] += n
		}
	}
	all["clients_blocked"] = all["udp_to_target_blackholed"] + all["client_tcp_to_target_stalled"]
	all["clients_lost"] = all["udp_to_target_lost"] + all["client_tcp_to_target_lost"]
	all["clients_rebound"] = all["udp_rebound"] + all["client_tcp_cut"]
	return all
}

func (f *Fronts) close(bool) error {
	var errs []error
	for id := range f.udp {
		errs = append(errs, f.udp[id].Close())
		for _, t := range []*proxy.TCP{f.clientTCP[id], f.tcp[id]} {
			if t != nil {
				errs = append(errs, t.Close())
			}
		}
	}
	return errors.Join(errs...)
}

// between sets what happens to the connections between two brokers: there to what a sends to b, back to what b sends to a.
func (f *Fronts) between(a, b int, there, back proxy.Way) error {
	return errors.Join(
		f.tcp[b].Set(proxy.TCPSettings{From: map[int]proxy.Ways{a: {ToTarget: there, ToClient: back}}}),
		f.tcp[a].Set(proxy.TCPSettings{From: map[int]proxy.Ways{b: {ToTarget: back, ToClient: there}}}),
	)
}

// blackhole drops every datagram.
var blackhole = proxy.UDPSettings{ToTarget: proxy.Road{Blackhole: true}, ToClient: proxy.Road{Blackhole: true}}

// Silence lets nothing pass from and to one broker.
func (f *Fronts) Silence(victim int) error {
	f.udp[victim].Set(blackhole)
	both := bothWays(proxy.Way{Stall: true})
	errs := []error{f.clientTCP[victim].Set(proxy.TCPSettings{Ways: both})}
	for id, t := range f.tcp {
		s := proxy.TCPSettings{From: map[int]proxy.Ways{victim: both}}
		if id == victim {
			s = proxy.TCPSettings{Ways: both}
		}
		errs = append(errs, t.Set(s))
	}
	return errors.Join(errs...)
}

// rebind gives all clients another source port, and another address if host is not 0: 127.0.0.host. A TCP connection does not
// survive that, because the broker answers the unknown source with a reset.
func (f *Fronts) rebind(host int) error {
	addr := ""
	if host != 0 {
		addr = net.IPv4(127, 0, 0, byte(host)).String()
	}
	for id, u := range f.udp {
		f.clientTCP[id].Cut()
		if err := u.Rebind(addr); err != nil {
			return fmt.Errorf("clients of broker %d: %w", id, err)
		}
	}
	return nil
}
