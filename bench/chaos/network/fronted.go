package network

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/proxy"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// fronted is a fault of the network between clients and brokers or between brokers, made by the fronts.
//
// Its counters have its name before those of the fronts, with "_" for "-", and count from Inject to Prove; NAME_claims is how often
// a leader began anywhere since the first Inject.
type fronted struct {
	*Fronts
	*fault.Tally
	inject injection
	effect string // a counter of the fronts that must grow while it lasts

	times  int              // that it was injected
	before map[string]int64 // at Inject
	claims int64            // at the first Inject
}

// injection sets the fronts.
type injection func(n *fronted, victims []int) error

func newFronted(s *fault.Stage, name, effect string, inject injection) *fronted {
	return &fronted{Fronts: FrontsOf(s), Tally: s.Tally(strings.ReplaceAll(name, "-", "_")), effect: effect, inject: inject}
}

func frontedKind(name, effect string, inject injection) fault.Kind {
	return fault.Kind{Name: name, Traits: fault.Proxies, New: func(s *fault.Stage) fault.Fault { return newFronted(s, name, effect, inject) }}
}

var (
	raftDelay     = frontedKind("raft-delay", "tcp_to_target_delayed", everyRaft(proxy.TCPSettings{Ways: bothWays(proxy.Way{Delay: 200 * time.Millisecond, Jitter: 50 * time.Millisecond})}))
	raftRate      = frontedKind("raft-rate", "tcp_to_target_paced", everyRaft(proxy.TCPSettings{BytesPerSecond: 10_000_000 / 8}))
	raftCut       = frontedKind("raft-cut", "tcp_cut", cutRaft)
	raftLinkDelay = frontedKind("raft-link-delay", "tcp_to_target_delayed", onLink(proxy.Way{Delay: 100 * time.Millisecond}, proxy.Way{Delay: 100 * time.Millisecond}))
	raftLinkStall = frontedKind("raft-link-stall", "tcp_to_target_stalled", onLink(proxy.Way{Stall: true}, proxy.Way{}))
	natPort       = frontedKind("nat-port", "clients_rebound", func(n *fronted, _ []int) error { return n.rebind(0) })
	natAddress    = frontedKind("nat-address", "clients_rebound", func(n *fronted, _ []int) error { return n.rebind(2 + n.times%100) })
	silent        = frontedKind("silent", "clients_blocked", silence)
)

// Far returns a fault by which each direction between two brokers takes longer. Its counters are behind name.
func Far(s *fault.Stage, name string, delay time.Duration) fault.Fault {
	return newFronted(s, name, "tcp_to_target_delayed", everyRaft(proxy.TCPSettings{Ways: bothWays(proxy.Way{Delay: delay})}))
}

func bothWays(w proxy.Way) proxy.Ways { return proxy.Ways{ToTarget: w, ToClient: w} }

// everyRaft changes all connections between brokers.
func everyRaft(s proxy.TCPSettings) injection {
	return func(f *fronted, _ []int) error {
		var errs []error
		for _, t := range f.tcp {
			errs = append(errs, t.Set(s))
		}
		return errors.Join(errs...)
	}
}

// cutRaft resets all connections of the victims with other brokers; they may dial again at once.
func cutRaft(f *fronted, victims []int) error {
	for _, v := range victims {
		for id, t := range f.tcp {
			if id == v {
				t.Cut()
			} else {
				t.Cut(v)
			}
		}
	}
	return nil
}

// onLink changes the connections between each victim and the next broker: there is from the victim.
func onLink(there, back proxy.Way) injection {
	return func(f *fronted, victims []int) error {
		for _, v := range victims {
			if err := f.between(v, v%len(f.tcp)+1, there, back); err != nil {
				return err
			}
		}
		return nil
	}
}

// clientLoss loses some percent of the datagrams of all clients, doubles 5 %, reorders 10 % and damages 1 %, in both directions.
// TCP hides duplicates and reordering, and turns loss and damage into retransmissions.
func clientLoss(percent int) fault.Kind {
	road := proxy.Road{Loss: float64(percent) / 100, Duplicate: 0.05, Reorder: 0.1, Corrupt: 0.01}
	return frontedKind(fmt.Sprint("client-loss-", percent), "clients_lost", func(f *fronted, _ []int) error {
		var errs []error
		for id, u := range f.udp {
			u.Set(proxy.UDPSettings{ToTarget: road, ToClient: road})
			errs = append(errs, f.clientTCP[id].Set(proxy.TCPSettings{Ways: bothWays(proxy.Way{Loss: road.Loss + road.Corrupt})}))
		}
		return errors.Join(errs...)
	})
}

func silence(f *fronted, victims []int) error { return fault.Each(victims, f.Silence) }

func (n *fronted) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	if n.times == 0 {
		var err error
		if n.claims, err = claims(ctx, c); err != nil {
			return err
		}
	}
	n.before = n.counts()
	n.times++
	return n.inject(n, victims)
}

func (n *fronted) Prove(ctx context.Context, c *localcluster.Cluster, _ []int) error {
	now := n.counts()
	for name, was := range n.before {
		n.Count(name, now[name]-was)
	}
	begun, err := claims(ctx, c)
	if err != nil {
		return err
	}
	n.Count("claims", begun-n.claims-n.Counted()["claims"])
	if now[n.effect] == n.before[n.effect] {
		return fmt.Errorf("%s did nothing: %s stayed at %d", n.Name, n.effect, now[n.effect])
	}
	return nil
}

func (n *fronted) Recover(context.Context, *localcluster.Cluster, []int) error { return n.Heal() }

// claims returns how often brokers that run have begun to lead a partition.
func claims(ctx context.Context, c *localcluster.Cluster) (int64, error) {
	running := slices.DeleteFunc(c.Brokers(), func(b localcluster.Broker) bool { return b.PID == 0 })
	return total(ctx, c, fault.IDs(running), epochsBegun)
}
