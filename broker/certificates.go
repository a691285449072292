package broker

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"time"

	"github.com/trunkline/trunkline/broker/internal/pki"
	"github.com/trunkline/trunkline/protocol"
)

// certificates are this broker's certificates, for clients and for other brokers, and what it asks of theirs.
type certificates struct {
	files   pki.Files
	source  *pki.Source
	clients *pki.Clients     // nil: clients need no certificate
	revoked *pki.Revocations // nil: none are
	quic    *tls.Config
}

// openCertificates loads the configured certificates, or makes development ones.
func openCertificates(cfg Config, self Member, log *slog.Logger) (*certificates, error) {
	c := &certificates{files: pki.Files{CA: whole(cfg.TLS.CA), Cert: whole(cfg.TLS.Cert), Key: whole(cfg.TLS.Key)}}
	var renew func() error
	if cfg.TLS.CA == "" {
		ca, err := pki.EnsureCA(cfg.TLS.DevDir)
		if err != nil {
			return nil, fmt.Errorf("tls.dev_dir: %w", err)
		}
		issue := func(now time.Time) (pki.Files, error) {
			return pki.IssueAt(cfg.TLS.DevDir, pki.BrokerName(cfg.Broker), certificateHosts(cfg, self), pki.Peer, now)
		}
		if c.files, err = issue(time.Now()); err != nil {
			return nil, fmt.Errorf("tls.dev_dir: %w", err)
		}
		c.files.CA = ca
		renew = func() error { _, err := issue(c.source.Now()); return err }
	}
	if err := c.openClients(cfg.TLS, log); err != nil {
		return nil, err
	}
	source, err := pki.NewSource(pki.SourceConfig{Files: c.files, Broker: cfg.Broker, Renew: renew, Revoked: c.revoked, Log: log})
	if err != nil {
		return nil, fmt.Errorf("tls: %w", err)
	}
	c.source = source
	c.quic = source.Public(protocol.ALPN)
	if c.clients != nil {
		c.quic = c.clients.Require(c.quic)
	}
	c.quic = source.Resumable(c.quic)
	return c, nil
}

// openClients loads what decides about the certificates of others, besides tls.ca.
func (c *certificates) openClients(cfg TLSConfig, log *slog.Logger) (err error) {
	cas := []string{c.files.CA}
	if cfg.ClientCA != "" {
		if c.clients, err = pki.NewClients(whole(cfg.ClientCA), log); err != nil {
			return fmt.Errorf("tls.client_ca: %w", err)
		}
		cas = append(cas, whole(cfg.ClientCA))
	}
	if cfg.CRL != "" {
		if c.revoked, err = pki.NewRevocations(whole(cfg.CRL), cas, log); err != nil {
			return fmt.Errorf("tls.crl: %w", err)
		}
	}
	return nil
}

// whole returns a path from the root on, so that an error says where a file was looked for.
func whole(path string) string {
	if all, err := filepath.Abs(path); err == nil && path != "" {
		return all
	}
	return path
}

// certificateHosts lists every name under which this broker may be dialled.
func certificateHosts(cfg Config, self Member) []string {
	seen := map[string]bool{}
	var hosts []string
	for _, addr := range []string{self.Listen, self.Raft, cfg.Listen, cfg.RaftListen, "localhost:0", "127.0.0.1:0", "[::1]:0"} {
		host, _, err := net.SplitHostPort(addr)
		if ip := net.ParseIP(host); err != nil || host == "" || seen[host] || (ip != nil && ip.IsUnspecified()) {
			continue
		}
		seen[host] = true
		hosts = append(hosts, host)
	}
	return hosts
}
