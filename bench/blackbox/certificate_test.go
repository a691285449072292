package blackbox

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/localcluster"
)

// authority signs certificates.
type authority struct {
	t    *testing.T
	cert *x509.Certificate
	key  crypto.Signer
}

func newAuthority(t *testing.T) authority {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "CA"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)
	cert, err := x509.ParseCertificate(der)
	require.NoError(t, err)
	return authority{t, cert, key}
}

func (a authority) pem() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.cert.Raw})
}

// client writes the certificate of a client, and its key, to a file.
func (a authority) client(file, name string, serial int64) {
	a.t.Helper()
	a.issue(file, time.Hour, &x509.Certificate{
		SerialNumber: big.NewInt(serial), Subject: pkix.Name{CommonName: name}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
}

// broker does the same for a broker on this machine.
func (a authority) broker(file string, id int, life time.Duration) {
	a.t.Helper()
	a.issue(file, life, &x509.Certificate{
		SerialNumber: big.NewInt(int64(id)), URIs: []*url.URL{{Scheme: "trunkline", Host: fmt.Sprint("broker-", id)}}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

func (a authority) issue(file string, life time.Duration, is *x509.Certificate) {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(a.t, err)
	is.NotBefore, is.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(life)
	der, err := x509.CreateCertificate(rand.Reader, is, a.cert, key.Public(), a.key)
	require.NoError(a.t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(a.t, err)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})...)
	require.NoError(a.t, os.WriteFile(file, text, 0o600))
}

// revoke writes the list of revoked certificates.
func (a authority) revoke(file string, serials ...int64) {
	a.t.Helper()
	list := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour)}
	for _, s := range serials {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: big.NewInt(s), RevocationTime: time.Now()})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, a.cert, a.key)
	require.NoError(a.t, err)
	require.NoError(a.t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}), 0o600))
}

// TestClientCertificates: a cluster that asks clients for a certificate takes those whose context names one of their own, and no others. One
// client is revoked while another publishes, which does not notice.
func TestClientCertificates(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	ca, files := newAuthority(t), t.TempDir()
	clients, revoked := filepath.Join(files, "clients.pem"), filepath.Join(files, "revoked.pem")
	require.NoError(t, os.WriteFile(clients, ca.pem(), 0o600))
	ca.revoke(revoked)
	c, err := localcluster.Up(deadline(t, time.Minute), localcluster.Spec{
		Dir: filepath.Join(t.TempDir(), "cluster"), Brokers: 3, Binary: filepath.Join(binaries, "trunklined"), Tied: true,
		Config: map[string]string{"tls.client_ca": clients, "tls.crl": revoked},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Down(deadline(t, 10*time.Second))) })
	e := &env{Cluster: c}
	as := func(file string) {
		t.Helper()
		var where map[string]any
		text, err := os.ReadFile(c.Context())
		require.NoError(t, err)
		require.NoError(t, json.Unmarshal(text, &where))
		where["cert"], where["key"] = file, file // both are in it
		text, err = json.Marshal(where)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(c.Context(), text, 0o600))
	}
	refused := func(why string) {
		t.Helper()
		_, errs, err := e.cli(t, "", "topic", "list")
		require.Error(t, err)
		require.Contains(t, errs, why)
	}

	refused("cert and key in the context file must name a certificate of that CA")
	brokers, err := os.ReadFile(filepath.Join(c.Dir(), "pki", "ca.pem"))
	require.NoError(t, err)
	as("pki/broker-1.pem")
	refused("certificate")
	require.NoError(t, os.WriteFile(clients, append(ca.pem(), brokers...), 0o600))
	refused("is a broker's: a client needs one of its own")

	ca.client(filepath.Join(files, "billing.pem"), "billing", 7)
	ca.client(filepath.Join(files, "rating.pem"), "rating", 8)
	as(filepath.Join(files, "billing.pem"))
	e.client = e.connect(t)
	e.createTopic(t, "t", 3, 3)
	s := e.startStream(t, "t", 3, 5*time.Millisecond)
	as(filepath.Join(files, "rating.pem"))
	consumer := e.start(t, "sub", "t", "--subscription", "rating")
	s.progress(t, 20)
	ca.revoke(revoked, 8)
	eventually(t, soon, func() error {
		consumer.mu.Lock()
		defer consumer.mu.Unlock()
		if !strings.Contains(consumer.err.String(), "was revoked") {
			return fmt.Errorf("a revoked client says %q", consumer.err.String())
		}
		return nil
	})
	require.NoError(t, consumer.Process.Kill())
	require.Error(t, consumer.Wait())
	refused("was revoked")
	refused("set cert and key in the context file to a new one")
	s.progress(t, 20)
	e.requireKept(t, "t", s.finish(t))
}
