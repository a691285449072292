package certs

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// FollowRotation completes each change of CA as soon as the other brokers allow it, until ctx is done.
func (m *Manager) FollowRotation(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.Source.Changed():
		case <-time.After(wait.Aligned(filePoll)):
		}
		m.Source.Advance(func(after, before pki.ClientConfig) error { return m.tryOnPeers(ctx, after, before) })
	}
}

// tryOnPeers returns an error if a change of the TLS configuration would break the handshake with another broker. A
// broker that is down must not delay a renewal until the certificate expires, so a majority of answers is enough.
func (m *Manager) tryOnPeers(ctx context.Context, after, before pki.ClientConfig) error {
	handshake := func(id protocol.BrokerID, config pki.ClientConfig) error {
		attempt, cancel := context.WithTimeout(ctx, fetchTimeout)
		defer cancel()
		return m.cfg.TryHandshake(attempt, id, config)
	}
	peers := m.cfg.Dir.PeerIDs()
	slices.Sort(peers)
	var silent []protocol.BrokerID
	for _, id := range peers {
		if handshake(id, after) == nil {
			continue
		}
		// A refusal can arrive as a reset connection, so only a second handshake distinguishes it from an outage.
		switch err := handshake(id, before); {
		case err == nil:
			return fmt.Errorf("the change would break connections with broker %d", id)
		case !errors.As(err, new(*tls.CertificateVerificationError)): // otherwise there is nothing left to break
			silent = append(silent, id)
		}
	}
	if 2*len(silent) > len(peers) {
		return fmt.Errorf("brokers %v do not answer", silent)
	}
	return nil
}

// RefusedFiles says why files on disk are not in use. Each text begins with the configuration key.
func (m *Manager) RefusedFiles() (reasons []string) {
	add := func(key string, err error) {
		if err != nil {
			reasons = append(reasons, key+": "+err.Error())
		}
	}
	add("tls", m.Source.Refusal())
	for _, ca := range m.clientCAs {
		add(ca.configKey, ca.Refusal())
	}
	for _, l := range m.cfg.Listeners {
		if l.own != nil {
			add(l.ConfigKey, l.own.Refusal())
		}
	}
	add("tls.crl", m.revoked.Refusal())
	return reasons
}
