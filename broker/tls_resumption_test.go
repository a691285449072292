package broker

import (
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/client"
)

const resumedMetric = "trunkline_transport_resumed_handshakes_total"

// withRSA issues the certificate in a file again, for an RSA key.
func (i issuer) withRSA(file string) string {
	i.t.Helper()
	ca, err := loadKeyPair(i.ca, filepath.Join(i.dir, "ca-key.pem"))
	require.NoError(i.t, err)
	old, err := loadKeyPair(file, file)
	require.NoError(i.t, err)
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(i.t, err)
	der, err := x509.CreateCertificate(rand.Reader, old.Leaf, ca.Leaf, key.Public(), ca.PrivateKey)
	require.NoError(i.t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})...)
	require.NoError(i.t, writeFile(file, text))
	return file
}

// failedDials tells of a client's attempts that came to nothing.
type failedDials chan struct{}

func (f failedDials) OnDialFailed(string, error) {
	select {
	case f <- struct{}{}:
	default:
	}
}

// TestAClientResumesItsSession with a broker that was restarted, unless either of them has another certificate by then.
func TestAClientResumesItsSession(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		host.FS = storefs.OS // The SDK reads its certificate from a real file.
		ca := newIssuer(t)
		own := ca.issue("billing", pki.Client, time.Now())
		p := newClusterWith(t, 1, func(cfg Config) Config {
			cfg.TLS = ca.broker(ca.withRSA(ca.issue(pki.BrokerName(1), pki.Peer, time.Now())))
			cfg.TLS.ClientCA = ca.ca
			return cfg
		})
		cfg := p.founder(1)
		cfg.TLS = p.any().cfg.TLS
		failed := make(failedDials)
		c, err := connect(t.Context(), []string{p.any().Addr()}, client.WithCA(ca.ca), client.WithClientCertificate(own, own), client.WithHooks(failed))
		require.NoError(t, err)
		defer c.Close(t.Context())
		// expect restarts the broker, and says as whom the client comes back, and whether with its ticket.
		expect := func(name string, resumed bool, meanwhile func()) {
			t.Helper()
			p.close(1)
			meanwhile()
			<-failed // which does not cost it the ticket
			b := p.open(cfg)
			p.await("the client is back", func() bool {
				_, err := c.Admin().ListTopics(t.Context())
				return err == nil
			})
			require.Equal(t, name, pki.NameOf(b.listener.Certificates()[0]))
			require.Equal(t, resumed, counted(t, b, resumedMetric) > 0)
		}
		expect("billing", true, func() {})
		expect("rating", false, func() { require.NoError(t, host.FS.Rename(ca.issue("rating", pki.Client, time.Now()), own)) })
		expect("rating", true, func() {})
		expect("rating", false, func() { ca.withRSA(cfg.TLS.Cert) })
		expect("rating", false, func() {
			require.NoError(t, host.FS.Remove(cfg.TLS.Cert))
			ca.issue(pki.BrokerName(1), pki.Peer, time.Now())
		})
		expect("rating", false, func() {}) // an elliptic curve
	})
}

// TestATicketDoesNotOutliveItsCertificate: a resumed session shows none, and is refused all the same once that was revoked.
func TestATicketDoesNotOutliveItsCertificate(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ca := newIssuer(t)
		list := filepath.Join(tempDir(t), "revoked.crl")
		ca.revoke(list)
		cfg := alone(tempDir(t))
		cfg.TLS = ca.broker(ca.withRSA(ca.issue(pki.BrokerName(1), pki.Peer, time.Now())))
		cfg.TLS.ClientCA, cfg.TLS.CRL = ca.ca, list
		b := open(t, cfg)
		billing := ca.client("billing", ca)
		billing.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		require.True(t, admits(t, b, billing))
		require.True(t, admits(t, b, billing))
		require.EqualValues(t, 1, counted(t, b, resumedMetric))
		ca.revoke(list, billing.Certificates[0])
		require.False(t, admits(t, b, billing))
		require.EqualValues(t, 2, counted(t, b, resumedMetric))
	})
}

// newRoot returns an issuer that may sign CAs.
func newRoot(t *testing.T) issuer {
	t.Helper()
	i := newIssuer(t)
	ca, err := loadKeyPair(i.ca, filepath.Join(i.dir, "ca-key.pem"))
	require.NoError(t, err)
	ca.Leaf.MaxPathLen, ca.Leaf.MaxPathLenZero = 1, false
	der, err := x509.CreateCertificate(rand.Reader, ca.Leaf, ca.Leaf, ca.Leaf.PublicKey, ca.PrivateKey)
	require.NoError(t, err)
	require.NoError(t, writeFile(i.ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	return i
}

// between returns the certificate of a CA between the issuer's and those of clients.
func (i issuer) between(key crypto.Signer, padding int) *x509.Certificate {
	i.t.Helper()
	ca, err := loadKeyPair(i.ca, filepath.Join(i.dir, "ca-key.pem"))
	require.NoError(i.t, err)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: pkix.Name{CommonName: "between"}, NotBefore: ca.Leaf.NotBefore, NotAfter: ca.Leaf.NotAfter,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 999}, Value: make([]byte, padding)}},
	}, ca.Leaf, key.Public(), ca.PrivateKey)
	require.NoError(i.t, err)
	cert, err := x509.ParseCertificate(der)
	require.NoError(i.t, err)
	return cert
}

// chained returns a file with the key of a client, its certificate, and that of its CA as each of the issuers has signed it.
func chained(t *testing.T, padding int, issuers ...issuer) string {
	t.Helper()
	_, key, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	var ca *x509.Certificate
	var cas []byte
	for _, i := range issuers {
		ca = i.between(key, padding)
		cas = append(cas, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw})...)
	}
	file := issuers[0].issue("billing", pki.Client, time.Now())
	own, err := loadKeyPair(file, file)
	require.NoError(t, err)
	own.Leaf.SignatureAlgorithm = x509.PureEd25519
	der, err := x509.CreateCertificate(rand.Reader, own.Leaf, ca, own.Leaf.PublicKey, key)
	require.NoError(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
	require.NoError(t, err)
	text := slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), cas, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
	require.NoError(t, writeFile(file, text))
	return file
}

// TestALongChainGetsNoTicket: that would hold it twice, which is more than QUIC takes of a handshake.
func TestALongChainGetsNoTicket(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ca := newRoot(t)
		cfg := alone(tempDir(t))
		cfg.TLS = ca.broker(ca.withRSA(ca.issue(pki.BrokerName(1), pki.Peer, time.Now())))
		cfg.TLS.ClientCA = ca.ca
		b := open(t, cfg)
		for _, padding := range []int{0, 7000, 8000} {
			file := chained(t, padding, ca)
			pair, err := loadKeyPair(file, file)
			require.NoError(t, err)
			billing := ca.client("billing", ca)
			billing.Certificates, billing.ClientSessionCache = []tls.Certificate{pair}, tls.NewLRUClientSessionCache(1)
			for n := range 3 {
				assert.True(t, admits(t, b, billing), "connection %d with %d bytes more", n, padding)
			}
		}
		require.EqualValues(t, 2, counted(t, b, resumedMetric), "those of the short chain")
	})
}

// TestARefusedSessionIsNotResumed: the CA of a client was signed by an old and a new root, and the old one is removed. A ticket names both.
func TestARefusedSessionIsNotResumed(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		host.FS = storefs.OS // The SDK reads its certificate from a real file.
		old, next := newRoot(t), newRoot(t)
		oldRoot, err := host.FS.ReadAll(old.ca)
		require.NoError(t, err)
		nextRoot, err := host.FS.ReadAll(next.ca)
		require.NoError(t, err)
		roots := filepath.Join(tempDir(t), "clients.pem")
		require.NoError(t, writeFile(roots, slices.Concat(oldRoot, nextRoot)))
		p := newClusterWith(t, 1, func(cfg Config) Config {
			cfg.TLS = next.broker(next.withRSA(next.issue(pki.BrokerName(1), pki.Peer, time.Now())))
			cfg.TLS.ClientCA = roots
			return cfg
		})
		cfg := p.founder(1)
		cfg.TLS = p.any().cfg.TLS
		own := chained(t, 0, old, next)
		c, err := connect(t.Context(), []string{p.any().Addr()}, client.WithCA(next.ca), client.WithClientCertificate(own, own))
		require.NoError(t, err)
		defer c.Close(t.Context())
		p.close(1)
		require.NoError(t, writeFile(roots, nextRoot))
		p.open(cfg)
		p.await("the client is back", func() bool {
			_, err := c.Admin().ListTopics(t.Context())
			return err == nil
		})
	})
}

// counted returns the value of a counter without labels.
func counted(t *testing.T, b *Broker, name string) float64 {
	t.Helper()
	families, err := b.metrics.Gather()
	require.NoError(t, err)
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetCounter().GetValue()
		}
	}
	t.Fatalf("no metric %s", name)
	return 0
}
