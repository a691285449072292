package pki

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// authorities are the CAs of a PEM file.
type authorities struct {
	pool  *x509.CertPool
	certs []*x509.Certificate
}

// readAuthorities leaves out what this software does not understand: bundles have old certificates in them.
func readAuthorities(fsys storefs.FS, file string) (authorities, error) {
	text, err := storefs.ReadText(fsys, file)
	if err != nil {
		return authorities{}, fmt.Errorf("pki: load authority: %w", err)
	}
	a := authorities{pool: x509.NewCertPool()}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			a.pool.AddCert(cert)
			a.certs = append(a.certs, cert)
		}
	}
	if len(a.certs) == 0 {
		return authorities{}, fmt.Errorf("pki: %s holds no PEM certificate", file)
	}
	return a, nil
}

// Clients are the CAs whose certificates let clients in. It follows its file.
type Clients struct {
	cas *watched[authorities]
}

// NewClients loads the file once, so that mistakes show at start.
func NewClients(fsys storefs.FS, file string, log *slog.Logger) (*Clients, error) {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	cas, err := watch(fsys, log, func() (authorities, error) { return readAuthorities(fsys, file) }, file)
	if err != nil {
		return nil, err
	}
	return &Clients{cas: cas}, nil
}

// Ask returns the configuration of a server that asks each client for a certificate of the CAs that are in the file then.
func (c *Clients) Ask(server *tls.Config, auth tls.ClientAuthType) *tls.Config {
	asking := server.Clone()
	asking.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		now := server.Clone()
		now.ClientAuth, now.ClientCAs = auth, c.cas.current().pool
		return now, nil
	}
	return asking
}

// Check returns an error if the CA at the end of a verified chain is not in the file any more. A CA that was renewed with its key is the same.
func (c *Clients) Check(chain []*x509.Certificate) error {
	if c == nil {
		return nil
	}
	root := chain[len(chain)-1]
	if slices.ContainsFunc(c.cas.current().certs, func(ca *x509.Certificate) bool {
		return bytes.Equal(ca.RawSubject, root.RawSubject) && bytes.Equal(ca.RawSubjectPublicKeyInfo, root.RawSubjectPublicKeyInfo)
	}) {
		return nil
	}
	return fmt.Errorf("the CA of certificate %q is not trusted any more", NameOf(chain[0]))
}

// Version grows each time when a changed file is loaded.
func (c *Clients) Version() int {
	if c == nil {
		return 0
	}
	_, version := c.cas.latest()
	return version
}

// Refusal returns why the file on disk is not in use, or nil.
func (c *Clients) Refusal() error {
	if c == nil {
		return nil
	}
	return c.cas.refusal()
}
