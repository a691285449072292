package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
)

// Listener is the TLS of one listener for clients. Its methods work once [Open] has loaded its files.
type Listener struct {
	ConfigKey string // of these settings, for errors
	Cert, Key string // if empty, the listener shows the broker's certificate
	Addr      string // that clients dial; empty if it is unknown

	ClientCA   string // if empty, clients are not asked for a certificate
	ClientAuth tls.ClientAuthType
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

// CheckClient returns an error if a client with this verified chain must be refused. It checks the CA again, because
// that may have been removed, and because a resumed session may have begun on another listener.
func (l *Listener) CheckClient(chain []*x509.Certificate) error {
	if err := cmp.Or(l.manager.revoked.Check(chain), l.clients.Check(chain)); err != nil {
		return err
	}
	if l.manager.separation() == datadir.SeparateAll && pki.NamesBroker(chain[0]) {
		return fmt.Errorf("certificate %q is a broker's: a client needs one of its own", pki.NameOf(chain[0]))
	}
	return nil
}
