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
	"github.com/trunkline/trunkline/bench/cluster"
	"github.com/trunkline/trunkline/bench/proxy"
	"github.com/trunkline/trunkline/internal/ports"
)

// Fronts are proxies before every broker, one for its clients and one for the other brokers. Faults of the network of one run
// share them. They belong to the goroutine of the run.
type Fronts struct {
	seed uint64
	dir  string // of the cluster
	udp  map[int]*proxy.UDP
	tcp  map[int]*proxy.TCP
}

// FrontsOf returns those of a run, which stand before its brokers when the cluster is made.
func FrontsOf(s *fault.Stage) *Fronts {
	return fault.Shared(s, func(s *fault.Stage) *Fronts {
		f := &Fronts{seed: s.Seed, udp: map[int]*proxy.UDP{}, tcp: map[int]*proxy.TCP{}}
		s.Prepare(func(_ context.Context, spec *cluster.Spec) error {
			f.dir, spec.Front = spec.Dir, f.open
			return nil
		})
		s.Defer(f.close)
		return f
	})
}

func (f *Fronts) open(b cluster.Broker) (listen, raft string, err error) {
	addrs, err := ports.Reserve(filepath.Join(f.dir, "fronts", strconv.Itoa(b.ID)), 2) // a front closes while its broker is away
	if err != nil {
		return "", "", err
	}
	u, err := proxy.NewUDP(proxy.UDPConfig{Listen: addrs[0].String(), Target: b.Listen, Seed: f.seed<<8 | uint64(b.ID)})
	if err != nil {
		return "", "", err
	}
	f.udp[b.ID] = u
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
	c, err := cluster.Open(f.dir)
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

// Heal lets everything pass.
func (f *Fronts) Heal() error {
	var errs []error
	for id := range f.udp {
		f.udp[id].Set(proxy.UDPSettings{})
		errs = append(errs, f.tcp[id].Set(proxy.TCPSettings{}))
	}
	return errors.Join(errs...)
}

// counts returns the counters of all fronts, summed, those for clients with "udp_" before the name and the others with "tcp_".
func (f *Fronts) counts() map[string]int64 {
	all := map[string]int64{}
	for id := range f.udp {
		for name, n := range f.udp[id].Counts() {
			all["udp_"+name] += n
		}
		for name, n := range f.tcp[id].Counts() {
			all["tcp_"+name] += n
		}
	}
	return all
}

func (f *Fronts) close(bool) error {
	var errs []error
	for id := range f.udp {
		errs = append(errs, f.udp[id].Close())
		if t := f.tcp[id]; t != nil {
			errs = append(errs, t.Close())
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

// Silence lets nothing pass from and to one broker.
func (f *Fronts) Silence(victim int) error {
	hole, stall := proxy.Road{Blackhole: true}, proxy.Way{Stall: true}
	f.udp[victim].Set(proxy.UDPSettings{ToTarget: hole, ToClient: hole})
	both := bothWays(stall)
	var errs []error
	for id, t := range f.tcp {
		s := proxy.TCPSettings{From: map[int]proxy.Ways{victim: both}}
		if id == victim {
			s = proxy.TCPSettings{Ways: both}
		}
		errs = append(errs, t.Set(s))
	}
	return errors.Join(errs...)
}

// rebind gives all clients another source port, and another address if host is not 0: 127.0.0.host.
func (f *Fronts) rebind(host int) error {
	addr := ""
	if host != 0 {
		addr = net.IPv4(127, 0, 0, byte(host)).String()
	}
	for id, u := range f.udp {
		if err := u.Rebind(addr); err != nil {
			return fmt.Errorf("clients of broker %d: %w", id, err)
		}
	}
	return nil
}
