package certs

import (
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/protocol"
)

// separateAfter is how long the certificates of all brokers must have named them before other certificates are refused
// for good. An operator who has replaced the certificates can roll back for that long.
const separateAfter = 24 * time.Hour

func (m *Manager) separation() datadir.Separation { return m.cfg.Dir.Identity().Certificates }

// Separate applies s from now on, and after restarts.
func (m *Manager) Separate(s datadir.Separation) error {
	if s == datadir.SeparateNone {
		return nil
	}
	m.Source.RequireNames()
	return m.cfg.Dir.Update(func(id *datadir.Identity) (changed bool) {
		changed, id.Certificates = id.Certificates != s, s
		return changed
	})
}

// FetchPeerCertificates refreshes the certificates of the other brokers. One that does not respond keeps its last.
func (m *Manager) FetchPeerCertificates(ctx context.Context) {
	peers := m.cfg.Dir.PeerIDs()
	m.peers.retain(peers)
	for _, id := range peers { // one at a time, because all brokers may be asking at once
		attempt, cancel := context.WithTimeout(ctx, fetchTimeout)
		if cert, err := m.cfg.PeerCertificate(attempt, id); err == nil {
			m.peers.add(id, cert)
		}
		cancel()
	}
}

// unnamed returns the brokers whose certificates do not name them, in order, for as long as that is accepted.
func (m *Manager) unnamed() []protocol.BrokerID {
	if m.separation() != datadir.SeparateNone {
		return nil
	}
	ids := m.peers.unnamed()
	if !pki.NamesBroker(m.Source.Leaf()) {
		ids = append(ids, m.cfg.Self)
	}
	slices.Sort(ids)
	return ids
}

// peerCertificates holds the last known certificate of each other broker. It is safe for concurrent use.
type peerCertificates struct {
	mu         sync.Mutex
	last       map[protocol.BrokerID]*x509.Certificate // guarded by mu
	namedSince time.Time                               // zero while a certificate does not name its broker; guarded by mu
}

func (p *peerCertificates) add(id protocol.BrokerID, cert *x509.Certificate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.last == nil {
		p.last = map[protocol.BrokerID]*x509.Certificate{}
	}
	p.last[id] = cert
}

func (p *peerCertificates) retain(peers []protocol.BrokerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.last, func(id protocol.BrokerID, _ *x509.Certificate) bool { return !slices.Contains(peers, id) })
}

func (p *peerCertificates) unnamed() (ids []protocol.BrokerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, cert := range p.last {
		if !pki.NamesBroker(cert) {
			ids = append(ids, id)
		}
	}
	return ids
}

// allNamed reports whether the certificates of this broker and of all peers have named them for separateAfter.
func (p *peerCertificates) allNamed(own *x509.Certificate, peers []protocol.BrokerID, now time.Time) bool {
	named := len(p.unnamed()) == 0 && (pki.NamesBroker(own) || len(peers) == 0)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range peers {
		named = named && p.last[id] != nil
	}
	switch {
	case !named:
		p.namedSince = time.Time{}
	case p.namedSince.IsZero():
		p.namedSince = now
	}
	return named && now.Sub(p.namedSince) >= separateAfter
}

func (p *peerCertificates) expiries() (all []pki.Expiry) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, cert := range p.last {
		e := pki.ExpiryOf(pki.RolePeer, cert)
		e.Name = fmt.Sprintf("%s (broker %d)", e.Name, id)
		all = append(all, e)
	}
	return all
}
