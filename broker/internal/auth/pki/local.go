package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/sockets"
)

// EnsureLocal returns the self-signed client certificate in a file, which also holds its key. It replaces a missing or
// damaged file. The certificate cannot sign others, and never expires.
func EnsureLocal(fsys storefs.FS, file string) (*x509.Certificate, error) {
	if pair, err := readPair(fsys, file, file); err == nil {
		return pair.Leaf, nil
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: sockets.LocalCertificateName},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), // RFC 5280, section 4.1.2.5
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	keyPEM, err := encodeKey(key)
	if err != nil {
		return nil, err
	}
	if err := storefs.ReplaceFile(fsys, file, append(encodeCertificate(der), keyPEM...), 0o600); err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// AlsoAccepting extends a configuration that asks for certificates of [Clients] by one self-signed client certificate.
func AlsoAccepting(server *tls.Config, cert *x509.Certificate) *tls.Config {
	extended := server.Clone()
	extended.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c, err := server.GetConfigForClient(hello) // a copy for this handshake
		if err == nil {
			c.ClientCAs = c.ClientCAs.Clone()
			c.ClientCAs.AddCert(cert)
		}
		return c, err
	}
	return extended
}
