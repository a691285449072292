package kafka

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
)

// tlsHandshakeRecord is the first byte that a TLS client sends. No request is large enough to begin with it.
const tlsHandshakeRecord = 22

// handshake starts TLS, if the listener has it.
func (c *conn) handshake() error {
	cfg := &c.server.cfg
	if cfg.TLS == nil {
		return nil
	}
	_ = c.socket.SetDeadline(c.opened.Add(loginTimeout))
	secure := tls.Server(c.socket, cfg.TLS)
	err := secure.HandshakeContext(c.ctx)
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return failf(reasonTLS, "the client does not speak TLS: set its security.protocol to SSL or SASL_SSL")
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		cfg.OnBadCertificate(c.remote, err)
	}
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, net.ErrClosed): // as from a load balancer's probe
		return err
	case err != nil && strings.HasSuffix(err.Error(), "bad record MAC"): // OpenSSL does not encrypt its alert; crypto/tls exports no such error
		return failf(reasonTLS, "the client probably refused this broker's certificate: check its CA, and that the certificate names the "+
			"bootstrap and advertised hosts (%w)", err)
	case err != nil:
		return failf(reasonTLS, "the TLS handshake failed: %w", err)
	}
	c.socket = secure
	if chains := secure.ConnectionState().VerifiedChains; len(chains) > 0 {
		c.chain.Store(&chains[0]) // before the check, so that a concurrent Recheck cannot miss it
	}
	return c.checkCertificate()
}

// checkCertificate returns an error if the client's certificate is refused now.
func (c *conn) checkCertificate() error {
	chain, cfg := c.chain.Load(), &c.server.cfg
	if chain == nil {
		return nil
	}
	if err := cfg.CheckClient(*chain); err != nil {
		cfg.OnBadCertificate(c.remote, err)
		return failf(reasonTLS, "%w", err)
	}
	return nil
}

// Recheck closes the connections whose certificates [Config.CheckClient] refuses now.
func (s *Server) Recheck() {
	for _, c := range s.all() {
		if err := c.checkCertificate(); err != nil {
			c.stop(err)
		}
	}
}

// Certificates returns the certificates of the connected clients, in no order.
func (s *Server) Certificates() (certs []*x509.Certificate) {
	for _, c := range s.all() {
		if chain := c.chain.Load(); chain != nil {
			certs = append(certs, (*chain)[0])
		}
	}
	return certs
}
