package clusterinit

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"net/url"
	"time"
)

const (
	year = 365 * 24 * time.Hour
	// clockSkew is how far the clock of a broker or client may be behind that of the operator.
	clockSkew = 10 * time.Minute
)

// authority loads the CA. It creates one only in a new directory, because running brokers would not trust it.
func (r *run) authority() (*tls.Certificate, error) {
	if r.read(caFile) == nil && r.read(caKeyFile) == nil && r.read(inventoryFile) == nil {
		err := r.issue(caFile, caKeyFile, nil, &x509.Certificate{
			Subject: pkix.Name{CommonName: fmt.Sprintf("Trunkline CA of %.40s", r.inventory.Cluster)}, NotAfter: r.now.Add(10 * year),
			IsCA: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		})
		if err != nil {
			return nil, err
		}
	}
	ca, err := tls.X509KeyPair(r.read(caFile), r.read(caKeyFile))
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s and %s must hold the cluster's CA and its key; restore them: %w", r.path(caFile), r.path(caKeyFile), err)
	case !ca.Leaf.IsCA:
		return nil, fmt.Errorf("the first certificate in %s is not a CA", r.path(caFile))
	case r.now.After(ca.Leaf.NotAfter):
		return nil, fmt.Errorf("the CA in %s has expired: replace it as docs/security.md describes", r.path(caFile))
	}
	return &ca, nil
}

// certify gives a broker a new certificate unless its present one will do, and returns when the certificate expires.
func (r *run) certify(ca *tls.Certificate, b Broker) (time.Time, error) {
	want := &x509.Certificate{
		Subject:     pkix.Name{CommonName: fmt.Sprintf("broker %d of %.40s", b.ID, r.inventory.Cluster)},
		URIs:        []*url.URL{{Scheme: "trunkline", Host: fmt.Sprint("broker-", b.ID)}},
		NotAfter:    time.Unix(min(r.now.Unix()+r.inventory.ValidSeconds, ca.Leaf.NotAfter.Unix()), 0).UTC(),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, name := range append([]string{b.Host}, r.inventory.AltNames...) {
		if ip := net.ParseIP(name); ip != nil {
			want.IPAddresses = append(want.IPAddresses, ip)
		} else {
			want.DNSNames = append(want.DNSNames, name)
		}
	}
	cert, key := b.file(brokerCert), b.file(brokerKey)
	if pair, err := tls.X509KeyPair(r.read(cert), r.read(key)); err == nil && !r.Renew {
		old := pair.Leaf
		due := old.NotAfter.Sub(r.now) < old.NotAfter.Sub(old.NotBefore)/3
		if !due && names(old) == names(want) && old.CheckSignatureFrom(ca.Leaf) == nil {
			return old.NotAfter, nil
		}
	}
	return want.NotAfter, r.issue(cert, key, ca, want)
}

func names(c *x509.Certificate) string { return fmt.Sprint(c.DNSNames, c.IPAddresses, c.URIs) }

// issue plans the files of a new key and its certificate, which is self-signed if ca is nil.
func (r *run) issue(certFile, keyFile string, ca *tls.Certificate, template *x509.Certificate) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	if ca == nil {
		ca = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	template.NotBefore, template.BasicConstraintsValid = r.now.Add(-clockSkew), true
	cert, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey)
	if err != nil {
		return fmt.Errorf("%s: %w", r.path(certFile), err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	r.put(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), secret)
	r.put(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), public)
	return nil
}
