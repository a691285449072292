package raftnet

import (
	"context"
	"fmt"
	"maps"
	"net"

	"strconv"

	"github.com/trunkline/trunkline/protocol"
)

// MaxPeers bounds the address table: what SetPeers and Config.Peers may hold.
const MaxPeers = 256

// checkPeers refuses a table that is too long or holds what cannot be dialled.
func checkPeers(peers map[protocol.BrokerID]string) error {
	if len(peers) > MaxPeers {
		return fmt.Errorf("raftnet: %d peers, limit %d", len(peers), MaxPeers)
	}
	for id, addr := range peers {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return fmt.Errorf("raftnet: address of broker %d: %w", id, err)
		}
	}
	return nil
}

// SetPeers replaces the address table of who is a peer and where, its host:port; the own entry is ignored. It may be called
// from any goroutine, at any time, as often as one likes, but not from a hook; a table that is refused changes nothing.
//
// A broker that is new gets links, from Start on. One whose address is another is dialled there from the next dial on;
// connections that stand have proved whose they are, and stay. One that is not in the address table any more is forgotten: its
// connections are closed in both directions, no hook is told of it again, and its metrics end.
func (n *Network) SetPeers(peers map[protocol.BrokerID]string) error {
	if err := checkPeers(peers); err != nil {
		return err
	}
	n.peersMu.Lock()
	defer n.peersMu.Unlock()
	old := *n.peers.Load()
	next := make(map[protocol.BrokerID]*peer, len(peers))
	for id, addr := range peers {
		switch p := old[id]; {
		case id == n.cfg.Self:
		case p == nil:
			next[id] = newPeer(n, id, addr)
		default:
			p.move(addr)
			next[id] = p
		}
	}
	n.peers.Store(&next)
	n.launch()
	gone := maps.Clone(old)
	maps.DeleteFunc(gone, func(id protocol.BrokerID, _ *peer) bool { return next[id] != nil })
	for _, p := range gone {
		n.forget(p)
	}
	return nil
}

// forget ends a peer that is not in the address table any more, and its metrics once its links have counted their last.
func (n *Network) forget(p *peer) {
	p.remove()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return
	}
	n.wg.Go(func() {
		p.running.Wait()
		if n.peer(p.id) == nil {
			n.met.forget(p.id)
		}
	})
}

// peer returns a peer of the address table, nil if there is none.
func (n *Network) peer(id protocol.BrokerID) *peer { return (*n.peers.Load())[id] }

// launch starts the links of the peers that have none running, from Start on.
func (n *Network) launch() {
	n.mu.Lock() // against a Close that would wait while goroutines begin
	defer n.mu.Unlock()
	if n.closed || !n.running {
		return
	}
	for _, p := range *n.peers.Load() {
		if p.launched {
			continue
		}
		p.launched = true
		for _, l := range p.links {
			p.running.Add(1)
			n.wg.Go(func() {
				defer p.running.Done()
				l.run(p.ctx)
			})
		}
	}
}

// move takes in where the peer is from now on.
func (p *peer) move(addr string) {
	p.mu.Lock()
	moved := p.addr != addr
	if moved {
		p.addr = addr
		p.refused = false // that was elsewhere
	}
	p.mu.Unlock()
	if moved {
		p.kick()
	}
}

// address is where the peer is dialled now.
func (p *peer) address() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.addr
}

// remove ends the peer: no hook is told of it once this has returned, and what its context holds ends soon after.
func (p *peer) remove() {
	p.mu.Lock()
	p.removed = true
	p.mu.Unlock()
	p.cancel()
}

// during returns a context that ends with ctx and with the peer.
func (p *peer) during(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(p.ctx, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// CheckAddress returns an error unless addr has the form host:port.
func CheckAddress(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%q is not host:port", addr)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return fmt.Errorf("%q has no port between 0 and 65535", addr)
	}
	return nil
}

// CheckAdvertised returns an error if addr cannot be dialled. Port 0 is allowed only if there are no other brokers.
func CheckAdvertised(addr string, others bool) error {
	if err := CheckAddress(addr); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(addr)
	if ip := net.ParseIP(host); host == "" || (ip != nil && ip.IsUnspecified()) {
		return fmt.Errorf("%q cannot be dialled from other machines: name a host here, and set the address to bind with listen, raft_listen or admin_listen", addr)
	}
	if others && port == "0" {
		return fmt.Errorf("%q has port 0, which only a single-broker cluster may have", addr)
	}
	return nil
}
