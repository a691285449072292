package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/protocol/certname"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Listener is the TLS of one listener for clients. Its methods work once [Open] has loaded its files.
type Listener struct {
	ConfigKey string // of these settings, for errors
	Cert, Key string // if empty, the listener shows the broker's certificate
	Addr      string // that clients dial; empty if it is unknown

	ClientCA   string // if empty, clients are not asked for a certificate
	ClientAuth tls.ClientAuthType
	LogsIn     bool // a certificate can identify a client here
	MinVersion uint16
	Ciphers    []uint16 // of TLS 1.2; nil means Go's defaults

	manager *Manager
	own     *pki.ServerCertificate // nil without Cert
	clients *pki.Clients           // nil without ClientCA
}

// clientCA is a file of CAs, which several listeners may share.
type clientCA struct {
	*pki.Clients
	configKey string
}

// loadClientCAs returns the files that it has loaded.
func (m *Manager) loadClientCAs() (files []string, err error) {
	byFile := map[string]*pki.Clients{}
	for _, l := range m.cfg.Listeners {
		if l.manager, l.clients = m, byFile[l.ClientCA]; l.clients != nil || l.ClientCA == "" {
			continue
		}
		key := l.ConfigKey + ".client_ca"
		if l.clients, err = pki.NewClients(m.cfg.FS, l.ClientCA, m.cfg.Log); err != nil {
			return nil, fmt.Errorf("%s: %w", key, err)
		}
		byFile[l.ClientCA], files = l.clients, append(files, l.ClientCA)
		m.clientCAs = append(m.clientCAs, clientCA{l.clients, key})
	}
	return files, nil
}

func (m *Manager) loadListenerCertificates() (err error) {
	for _, l := range m.cfg.Listeners {
		if l.Cert == "" {
			continue
		}
		if l.own, err = m.Source.NewServerCertificate(l.Cert, l.Key, hostOf(l.Addr)); err != nil {
			return fmt.Errorf("%s: %w", l.ConfigKey, err)
		}
		if err := l.own.Check(); err != nil {
			m.cfg.Log.Warn("clients with default settings will refuse a listener's certificate", "key", l.ConfigKey, "error", err)
		}
	}
	return nil
}

// Config returns the configuration for handshakes, which follows changed files. It is nil if l is nil.
func (l *Listener) Config(alpn ...string) *tls.Config {
	if l == nil {
		return nil
	}
	c, resumable := l.manager.Source.Public(alpn...), l.manager.Source.Resumable
	c.MinVersion, c.CipherSuites = l.MinVersion, l.Ciphers
	if l.own != nil {
		c.GetCertificate, resumable = l.own.Get, l.own.Resumable
	}
	if l.clients != nil {
		c = l.clients.Ask(c, l.ClientAuth)
	}
	return resumable(c)
}

// Shown returns the chain that clients see, and the CAs that they are known to trust. The error says why clients with
// default settings refuse that chain.
func (l *Listener) Shown() (chain, cas []*x509.Certificate, refusal error) {
	if l.own != nil {
		return l.own.Chain(), nil, l.own.Check()
	}
	chain, cas = l.manager.Source.Chain()
	return chain, cas, l.manager.Source.CheckForClients()
}

// ClientCAs returns the CAs whose certificates the listener accepts from clients.
func (l *Listener) ClientCAs() []*x509.Certificate {
	if l.clients == nil {
		return nil
	}
	return l.clients.Issuers()
}

// CheckClient returns an error if a client with this verified chain must be refused. It checks the CA again, because
// that may have been removed, and because a resumed session may have begun on another listener.
func (l *Listener) CheckClient(chain []*x509.Certificate) error {
	if l.clients == nil { // No handshake on this listener has a verified chain.
		return nil
	}
	now := l.manager.Source.Now()
	whole, err := l.clients.Extend(chain, now)
	if err = cmp.Or(err, l.manager.revoked.Check(slices.Concat(chain, whole)), l.clients.Check(chain, now)); err != nil {
		return err
	}
	if l.manager.separation() == datadir.SeparateAll && pki.NamesBroker(chain[0]) {
		return fmt.Errorf("certificate %q is a broker's: a client needs one of its own", pki.NameOf(chain[0]))
	}
	return nil
}

// LoginCAs returns the distinct CAs whose certificates can identify a client on some listener.
func (m *Manager) LoginCAs() (all []wire.ClientCA) {
	seen := map[string]bool{}
	for _, l := range m.cfg.Listeners {
		if !l.LogsIn {
			continue
		}
		for _, ca := range l.clients.Issuers() {
			if key := certname.CAKey(ca); !seen[key] {
				all, seen[key] = append(all, wire.ClientCA{Key: key, Name: pki.NameOf(ca)}), true
			}
		}
	}
	return all
}

// ExtendChain returns a chain that [Listener.CheckClient] has accepted, with the client CAs above its end.
func (m *Manager) ExtendChain(chain []*x509.Certificate) []*x509.Certificate {
	for _, ca := range m.clientCAs {
		if whole, err := ca.Extend(chain, m.Source.Now()); err == nil && len(whole) > len(chain) {
			return whole
		}
	}
	return chain
}
