package broker

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/protocol"
)

// rotatingCluster gives each broker a CA file and a certificate file of its own.
type rotatingCluster struct {
	*testCluster
	files     string
	old, next issuer
}

func newRotatingCluster(t *testing.T, n int) *rotatingCluster {
	r := &rotatingCluster{files: tempDir(t), old: newIssuer(t), next: newIssuer(t)}
	r.testCluster = newClusterWith(t, n, func(c Config) Config {
		c.TLS = r.install(c.Broker, r.old, r.old)
		return c
	})
	return r
}

func (r *rotatingCluster) put(name string, id protocol.BrokerID, from ...string) string {
	var all []byte
	for _, file := range from {
		text, err := host.FS.ReadAll(file)
		require.NoError(r.old.t, err)
		all = append(all, text...)
	}
	file := filepath.Join(r.files, fmt.Sprint(name, id))
	require.NoError(r.old.t, writeFile(file, all))
	return file
}

func (r *rotatingCluster) install(id protocol.BrokerID, signer issuer, trusted ...issuer) TLSConfig {
	var cas []string
	for _, i := range trusted {
		cas = append(cas, i.ca)
	}
	cert := r.put("cert", id, signer.issue(pki.BrokerName(id), pki.Peer, time.Now()))
	return TLSConfig{CA: r.put("ca", id, cas...), Cert: cert, Key: cert}
}

// awaitRefusal waits until a broker reports a reason, and checks that all brokers can still connect to each other.
func (r *rotatingCluster) awaitRefusal(id protocol.BrokerID, reason string) {
	r.t.Helper()
	r.await(reason, func() bool { return strings.Contains(fmt.Sprint(r.brokers[id].status().RefusedFiles), reason) })
	for from, b := range r.brokers {
		for to := range r.brokers {
			if from != to {
				_, err := b.net.Certificate(r.t.Context(), to)
				require.NoError(r.t, err)
			}
		}
	}
}

// awaitRotated waits until the running brokers present their new certificates and trust only the new CA.
func (r *rotatingCluster) awaitRotated() {
	r.t.Helper()
	roots := r.next.client("any", r.next).RootCAs
	for _, b := range r.brokers {
		want, err := loadKeyPair(b.cfg.TLS.Cert, b.cfg.TLS.Key)
		require.NoError(r.t, err)
		r.await("the old CA is gone", func() bool {
			c, _ := b.certs.Source.Server()
			return c.ClientCAs.Equal(roots) && c.Certificates[0].Leaf.Equal(want.Leaf)
		})
		require.Empty(r.t, b.status().RefusedFiles)
	}
}

func TestACertificateThatPeersRefuseIsNeverUsed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRotatingCluster(t, 2)
		serverOnly := func(id protocol.BrokerID) {
			require.NoError(t, host.FS.Remove(filepath.Join(r.old.dir, pki.BrokerName(id)+".pem")))
			r.put("cert", id, r.old.issue(pki.BrokerName(id), pki.Server, time.Now()))
		}
		serverOnly(1)
		r.awaitRefusal(1, "clientAuth")
		_, metrics := get(t, r.brokers[1], "/metrics")
		require.Contains(t, metrics, "trunkline_refused_files 1")

		joiner, restarted := r.joiner(3), r.brokers[1].cfg
		joiner.TLS = r.install(3, r.old, r.old)
		serverOnly(3)
		require.ErrorContains(t, r.refused(joiner), "clientAuth")
		r.close(1)
		require.ErrorContains(t, r.refused(restarted), "clientAuth")
	})
}

func TestCARotationInTheWrongOrder(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRotatingCluster(t, 3)
		r.install(1, r.next, r.next)
		r.install(2, r.next, r.next)
		r.awaitRefusal(1, "must trust first: the change would break connections with broker 3")
		r.install(3, r.old, r.old, r.next)
		r.awaitRefusal(1, "are still trusted: the change would break connections with broker 3")
		r.install(3, r.next, r.next)
		r.awaitRotated()
	})
}

func TestCARotationNeedsOnlyAMajority(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRotatingCluster(t, 3)
		r.close(2, 3)
		r.install(1, r.next, r.next)
		r.awaitRefusal(1, "brokers [2 3] do not answer")
		second := r.founder(2)
		second.TLS = r.install(2, r.next, r.next)
		r.open(second)
		r.awaitRotated()
		r.await("ready", r.ready)
	})
}
