package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"time"
)

// Grace is how long a broker's certificate still counts for other brokers after it, or its CA, has expired. They often expire on one day:
// without it the cluster would fall apart then, connection by connection, though all its clients are connected.
const Grace = 30 * 24 * time.Hour

// verify does for a chain that another broker showed what crypto/tls does, and grants Grace. name is the host that was dialled, "" if that
// broker dialled.
func (s *Source) verify(shown []*x509.Certificate, usage x509.ExtKeyUsage, name string) error {
	now, cas := s.Now(), s.files.current().cas
	opts := x509.VerifyOptions{
		Roots: cas.pool, Intermediates: x509.NewCertPool(), DNSName: name, KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: now,
	}
	for _, cert := range shown[1:] {
		opts.Intermediates.AddCert(cert)
	}
	_, err := shown[0].Verify(opts)
	if err == nil {
		return nil
	}
	if NamesBroker(shown[0]) {
		for _, cert := range slices.Concat(shown, cas.certs) {
			if ago := now.Sub(cert.NotAfter); ago <= 0 || ago > Grace {
				continue
			}
			opts.CurrentTime = cert.NotAfter
			if _, late := shown[0].Verify(opts); late == nil {
				return nil
			}
		}
	}
	return &tls.CertificateVerificationError{UnverifiedCertificates: shown, Err: err}
}

// Expired returns the certificate whose end is why a handshake failed here, nil if there was another reason.
func Expired(err error) *x509.Certificate {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired && invalid.Cert != nil && time.Now().After(invalid.Cert.NotAfter) {
		return invalid.Cert
	}
	return nil
}
