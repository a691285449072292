package kafka

import (
	"crypto/x509"
	"errors"

	"github.com/trunkline/trunkline/broker/internal/listener/accept"
)

// tlsHandshakeRecord is the first byte that a TLS client sends. No request is large enough to begin with it.
const tlsHandshakeRecord = accept.TLSHandshakeRecord

// handshake starts TLS, if the listener has it.
func (c *conn) handshake() error {
	cfg := &c.server.cfg
	if c.port.TLS == nil {
		return nil
	}
	_ = c.socket.SetDeadline(c.opened.Add(loginTimeout))
	secure, chain, err := accept.Handshake(c.ctx, c.socket, c.port.TLS, cfg.OnBadCertificate)
	switch {
	case errors.Is(err, accept.ErrNotTLS):
		return failf(reasonTLS, "%w: set its security.protocol to SSL or SASL_SSL", err)
	case accept.Abandoned(err):
		return err
	case err != nil:
		return failf(reasonTLS, "%w", err)
	}
	if c.socket = secure; chain != nil {
		c.chain.Store(&chain) // before the check, so that a concurrent Recheck cannot miss it
	}
	return c.checkCertificate()
}

// checkCertificate returns an error if the client's certificate is refused now.
func (c *conn) checkCertificate() error {
	chain, cfg := c.chain.Load(), &c.server.cfg
	if chain == nil {
		return nil
	}
	if err := c.port.CheckClient(*chain); err != nil {
		cfg.OnBadCertificate(c.remote, err)
		return failf(reasonTLS, "%w", err)
	}
	return nil
}

// Recheck closes the connections whose certificates are refused now.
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
