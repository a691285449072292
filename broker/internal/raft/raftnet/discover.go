package raftnet

import (
	"context"
	"crypto/tls"
	"fmt"

	"github.com/trunkline/trunkline/protocol"
)

// Discover returns who runs at addr, and what its Config.OnDiscover says. It works before Start on both sides, and
// between any two brokers that have the cluster's name and certificates, even if they refuse each other as peers.
// A release without discovery answers with a *Reject of RejectVersion.
func (n *Network) Discover(ctx context.Context, addr string) (PeerHello, []byte, error) {
	d, err := n.dial(ctx, addr, 0, kindDiscover, 0)
	if err != nil {
		return d.hello, nil, err
	}
	defer func() { _ = d.conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = d.conn.Close() })()
	typ, answer, err := newFrameReader(d.conn, MaxJoinAnswer).next()
	if err == nil && typ != frameJoined {
		err = fmt.Errorf("unexpected frame of type %d", typ)
	}
	return d.hello, answer, err
}

// Greet dials a broker as if it were a peer, so that its Config.OnUnknownPeer is called if it does not know this one.
func (n *Network) Greet(ctx context.Context, addr string, broker protocol.BrokerID) {
	if d, err := n.dial(ctx, addr, broker, kindProbe, 0); err == nil {
		_ = d.conn.Close()
	}
}

// serveDiscover answers within the deadline of the handshake.
func (n *Network) serveDiscover(conn *tls.Conn, answer hello) {
	if writeHello(conn, answer) == nil {
		_ = reply(conn, frameJoined, n.cfg.OnDiscover()) // The dialler asks again.
	}
}

// exempts reports whether a connection of this kind is accepted although Config.CheckPeer refuses its broker. Neither
// kind carries Raft's messages, and only the metadata can decide whether a broker may join under a used ID.
func (k kind) exempts(c RejectCode) bool {
	return k == kindDiscover || k == kindJoin && (c == RejectWipedDirectory || c == RejectRetired)
}

// CloseReplaced closes the connections with every process that has a broker's ID, but another data directory than dir.
func (n *Network) CloseReplaced(broker protocol.BrokerID, dir [16]byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for conn, id := range n.conns {
		if id.broker == broker && id.dir != dir {
			_ = conn.Close()
		}
	}
}
