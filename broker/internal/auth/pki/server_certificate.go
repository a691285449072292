package pki

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
)

// ServerCertificate is a certificate that only clients see, so it needs neither the brokers' CA nor a broker's URI. It
// follows its files.
type ServerCertificate struct {
	source *Source // for the clock
	host   string
	files  *watched[*loaded]
}

// NewServerCertificate loads a certificate for clients that dial host, which is empty if it is unknown. As with the
// broker's own certificate, a renewal is refused only if it fails a check that the certificate in use passes.
func (s *Source) NewServerCertificate(certFile, keyFile, host string) (_ *ServerCertificate, err error) {
	c := &ServerCertificate{source: s, host: host}
	var inUse *loaded
	c.files, err = watch(s.cfg.FS, s.cfg.Log, func() (*loaded, error) {
		cert, err := readPair(s.cfg.FS, certFile, keyFile)
		if err != nil {
			return nil, fmt.Errorf("pki: load %s and %s: %w", certFile, keyFile, err)
		}
		for i, err := range c.checks(cert.Leaf) {
			if err != nil && inUse != nil && c.checks(inUse.cert.Leaf)[i] == nil {
				return nil, err
			}
		}
		keys, err := ticketKeys(&cert)
		if err != nil {
			return nil, err
		}
		chain, err := x509.ParseCertificates(slices.Concat(cert.Certificate...))
		if err != nil {
			return nil, fmt.Errorf("pki: load %s: %w", certFile, err)
		}
		inUse = &loaded{cert: &cert, chain: chain, ticketKeys: keys}
		return inUse, nil
	}, certFile, keyFile)
	return c, err
}

// checks returns one result for each requirement of clients, always in the same order. The chain is not among them,
// because the broker does not know which CAs the clients trust.
func (c *ServerCertificate) checks(leaf *x509.Certificate) []error {
	var usage error
	if u := leaf.ExtKeyUsage; len(u) > 0 && !slices.Contains(u, x509.ExtKeyUsageServerAuth) && !slices.Contains(u, x509.ExtKeyUsageAny) {
		usage = fmt.Errorf("certificate %q lacks the extended key usage serverAuth", NameOf(leaf))
	}
	return []error{usage, c.source.checkPeriod(leaf), checkHost(leaf, c.host), checkKey(leaf, minClientRSABits), checkKeyUsage(leaf)}
}

// Check returns an error if clients with default settings would refuse the certificate in use.
func (c *ServerCertificate) Check() error { return cmp.Or(c.checks(c.files.current().cert.Leaf)...) }

// Get implements [tls.Config.GetCertificate].
func (c *ServerCertificate) Get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return c.files.current().cert, nil
}

// Resumable is like [Source.Resumable].
func (c *ServerCertificate) Resumable(server *tls.Config) *tls.Config {
	return withTickets(server, c.files.current)
}

// Expiry returns the end of the certificate in use.
func (c *ServerCertificate) Expiry() Expiry {
	return ExpiryOf(RoleListener, c.files.current().cert.Leaf)
}

// Refusal returns why the files on disk are not in use, or nil.
func (c *ServerCertificate) Refusal() error { return c.files.refusal() }

// Chain returns the certificate in use with its intermediate CAs.
func (c *ServerCertificate) Chain() []*x509.Certificate { return c.files.current().chain }
