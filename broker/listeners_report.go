package broker

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"slices"

	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/xslices"
)

// listenerDescriber returns a function that describes the listeners for the comparison of two sites. It keeps those
// that a standby drops after loading their certificates.
func (b *Broker) listenerDescriber() func() []promotion.Listener {
	listeners := b.listeners
	return func() []promotion.Listener {
		tokens := b.tokenFile.Tokens
		if file, err := access.OpenTokenFile(absPath(b.cfg.Auth.TokensFile), b.cfg.machine.FS.ReadAll); err == nil {
			tokens = file.Tokens
		}
		return xslices.Map(listeners, func(l *listener) promotion.Listener { return b.describeListener(l, tokens) })
	}
}

func (b *Broker) describeListener(l *listener, tokens [][]byte) promotion.Listener {
	d := promotion.Listener{Name: l.listenKey, Accepts: b.acceptedLogins(l, tokens)}
	if l.Name != "" {
		d.Name = fmt.Sprintf("%q for %s", l.Name, l.Protocol)
	}
	if slices.Contains(mqttProtocols, l.Protocol) {
		d.Accepts = append(d.Accepts, fmt.Sprintf("messages for mqtt.topic %q with mqtt.rules %q", b.cfg.MQTT.Topic, b.cfg.MQTT.Rules))
	}
	if l.Plaintext {
		d.Name += " without TLS"
		return d
	}
	d.Name += " with TLS"
	chain, cas, refusal := l.secure.Shown()
	d.Issuers = slices.Compact(xslices.Map(chain, func(c *x509.Certificate) string { return describeCA(c.Issuer, c.AuthorityKeyId) }))
	d.Trusted = slices.Clone(d.Issuers)
	for _, ca := range cas {
		if name := describeCA(ca.Subject, ca.SubjectKeyId); !slices.Contains(d.Trusted, name) {
			d.Trusted = append(d.Trusted, name)
		}
	}
	if refusal == nil && b.certs.Source.Now().Before(chain[0].NotAfter) {
		d.Accepts = append(d.Accepts, "clients that check the name and the dates of its certificate")
	}
	if l.secure.MinVersion < tls.VersionTLS13 {
		d.Accepts = append(d.Accepts, "TLS 1.2")
	}
	certificateIsOptional := l.clientAuth() != tls.RequireAndVerifyClientCert
	if certificateIsOptional {
		d.Accepts = append(d.Accepts, "clients without a certificate")
	}
	for _, ca := range l.secure.ClientCAs() {
		d.Accepts = append(d.Accepts, "certificates of the CA "+describeCA(ca.Subject, ca.SubjectKeyId))
	}
	return d
}

// describeCA includes the ID of the key, because two CAs may have the same name.
func describeCA(name pkix.Name, keyID []byte) string { return fmt.Sprintf("%q (%.8x)", name, keyID) }

// acceptedLogins lists what depends on the configuration. The cluster's identities are the same in all sites.
func (b *Broker) acceptedLogins(l *listener, tokens [][]byte) (accepted []string) {
	auth, logins := b.cfg.Auth, l.logins()
	add := func(applies bool, format string, args ...any) {
		if applies {
			accepted = append(accepted, fmt.Sprintf(format, args...))
		}
	}
	closed := b.cfg.requiresAccess() || !b.Standby() && b.dir.Identity().AccessOn
	add(logins.Accepts(access.LoginAnonymous) && !closed && len(tokens) == 0, "clients without credentials")
	add(logins.Accepts(access.LoginToken), "logins by token")
	add(logins.Accepts(access.LoginPassword), "logins by password")
	add(l.logsInByCertificate(), "logins by certificate")
	add(logins.Accepts(access.LoginOIDC) && auth.OIDCIssuer != "", "tokens of %s for the audience %q", auth.OIDCIssuer, auth.OIDCAudience)
	for _, token := range tokens {
		// Three bytes of a second hash tell tokens apart, and are too few to confirm a guess.
		sum := access.TokenSum(token)
		sum = sha256.Sum256(sum[:])
		add(logins.Accepts(access.LoginToken), "a token of auth.tokens_file (%x)", sum[:3])
	}
	return accepted
}
