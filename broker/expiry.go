package broker

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/pki"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Periods of looking at certificates.
const (
	revokedLook = 2 * time.Second
	// shownLook is how often the other brokers are asked for their certificates while these need not name them, and calmLook how often after that.
	shownLook = time.Minute
	calmLook  = time.Hour
	// apartFor is how long all brokers' certificates must have named them before others are refused for good: whoever has replaced them can go
	// back for that long.
	apartFor = 24 * time.Hour
	// warnEvery is how often the log repeats that a certificate ends.
	warnEvery = 24 * time.Hour
)

// followRevocations ends the connections of certificates that were revoked, and of clients whose CA was removed.
func (b *Broker) followRevocations() {
	if b.certs.revoked == nil && b.certs.clients == nil {
		return
	}
	for seen := 0; wait.For(b.ctx, revokedLook); {
		if version := b.certs.revoked.Version() + b.certs.clients.Version(); version != seen {
			seen = version
			b.listener.Recheck()
			b.net.Recheck()
		}
	}
}

// watchCertificates warns of those that end, and lets brokers' certificates be told apart from applications' as soon as that harms nobody.
func (b *Broker) watchCertificates() {
	for {
		look := calmLook
		if b.known.separation() == separateNone {
			look = shownLook
		}
		b.askForCertificates()
		if b.known.separation() == separateNone && b.shown.apart(b.certs.source.Leaf(), slices.Collect(maps.Keys(b.peers())), time.Now()) {
			if err := b.separate(separateBrokers); err != nil {
				b.fail(err)
				return
			}
			b.log.Info("all broker certificates carry a broker ID; certificates without one are refused from now on")
		}
		b.warnOfUnnamed()
		b.expiring.warn(append(b.expiries(), b.shown.expiries()...), b.certs.source.Now())
		if !wait.For(b.ctx, look) {
			return
		}
	}
}

// askForCertificates leaves those of brokers that do not answer as they were.
func (b *Broker) askForCertificates() {
	peers := b.peers()
	b.shown.keep(peers)
	for id := range peers { // one by one: each of them may be asked by all at once
		ctx, cancel := context.WithTimeout(b.ctx, probeLimit)
		if cert, err := b.net.Certificate(ctx, id); err == nil {
			b.shown.add(id, cert)
		}
		cancel()
	}
}

// expiries returns when what this broker shows and asks for ends.
func (c *certificates) expiries() []pki.Expiry {
	return append(c.source.Expiries(), c.clients.Expiries(c.source.Now())...)
}

// ends is the first of them.
func (c *certificates) ends() time.Time {
	return slices.MinFunc(c.expiries(), func(x, y pki.Expiry) int { return x.Ends.Compare(y.Ends) }).Ends
}

// expiries adds the certificates and credentials of the clients that are connected.
func (b *Broker) expiries() []pki.Expiry {
	all := b.certs.expiries()
	for _, cert := range b.listener.Certificates() {
		all = append(all, pki.ExpiryOf(pki.RoleClient, cert))
	}
	b.server.Expiring(func(credential string, ends time.Time) {
		all = append(all, pki.Expiry{Role: pki.RoleCredential, Name: credential, Ends: ends})
	})
	return all
}

// clientsEnd returns when the first certificate or credential of a connected client ends, in Unix time; +Inf if none does.
func (b *Broker) clientsEnd() float64 {
	first := math.Inf(1)
	for _, e := range b.expiries() {
		if e.Role == pki.RoleClient || e.Role == pki.RoleCredential {
			first = min(first, float64(e.Ends.Unix()))
		}
	}
	return first
}

// expired returns why no client can connect any more, nil if they can.
func (c *certificates) expired() error {
	for _, e := range c.source.Expiries() {
		if c.source.Now().After(e.Ends) {
			return fmt.Errorf("certificate %q expired on %s: no client can connect until it is replaced", e.Name, e.Ends.UTC().Format(time.DateTime))
		}
	}
	return nil
}

// maxExpiring bounds the certificates that a status names.
const maxExpiring = 100

// fillCertificates names the certificates that end soon, the first ones first. The broker's own has a field of its own.
func (b *Broker) fillCertificates(s *wire.ClusterStatus) {
	s.CertificateEnds = uint64(max(0, b.certs.source.NotAfter().Unix()))
	s.Unnamed = b.unnamed()
	for _, e := range endingSoon(b.expiries(), b.certs.source.Now()) {
		if e.Role != pki.RoleBroker && len(s.Expiring) < maxExpiring {
			s.Expiring = append(s.Expiring, wire.ExpiringCertificate{Role: e.Role, Name: e.Name, Ends: uint64(max(0, e.Ends.Unix()))})
		}
	}
}

// endingSoon returns what ends within pki.Soon or has ended, the first ones first, each once.
func endingSoon(all []pki.Expiry, now time.Time) []pki.Expiry {
	var ending []pki.Expiry
	for _, e := range all {
		if e.Ends.Sub(now) <= pki.Soon {
			ending = append(ending, e)
		}
	}
	slices.SortFunc(ending, func(x, y pki.Expiry) int {
		return cmp.Or(x.Ends.Compare(y.Ends), strings.Compare(x.Role, y.Role), strings.Compare(x.Name, y.Name))
	})
	return slices.Compact(ending)
}

// expiryLog warns of certificates that end, of each once in warnEvery. One goroutine uses it.
type expiryLog struct {
	log  *slog.Logger
	said map[string]time.Time
}

// due reports whether something was not said in warnEvery.
func (l *expiryLog) due(what string) bool {
	now := time.Now()
	maps.DeleteFunc(l.said, func(_ string, at time.Time) bool { return now.Sub(at) >= warnEvery })
	if _, said := l.said[what]; said {
		return false
	}
	l.said[what] = now
	return true
}

// endings say what the end of a certificate means, before and after it.
var endings = map[string][2]string{
	pki.RoleBroker: {
		"the certificate of this broker expires soon",
		"the certificate of this broker has expired: no client can connect until it is replaced, and other brokers accept it for 30 days only",
	},
	pki.RoleCA: {
		"the CA of the brokers' certificates expires soon",
		"the CA of the brokers' certificates has expired: no client can connect until they are replaced, and other brokers accept them for 30 days only",
	},
	pki.RolePeer:     {"the certificate of another broker expires soon", "the certificate of another broker has expired"},
	pki.RoleClientCA: {"the CA of the clients' certificates expires soon", "the CA of the clients' certificates has expired: these clients cannot connect any more"},
	pki.RoleClient:   {"certificates of clients expire soon", "certificates of clients have expired: their next connections will be refused"},
	pki.RoleCredential: {
		"a client credential expires soon: add a new one to the identity and give it to the clients", "a credential of clients has expired",
	},
}

// warn logs what ends soon or has ended. Clients may be thousands: they share a line.
func (l *expiryLog) warn(all []pki.Expiry, now time.Time) {
	clients := [2][]string{}
	for _, e := range endingSoon(all, now) {
		level, over := slog.LevelWarn, 0
		if now.After(e.Ends) {
			level, over = slog.LevelError, 1
		}
		if e.Role == pki.RoleClient {
			clients[over] = append(clients[over], e.Name)
		} else if l.due(fmt.Sprint(e, over)) {
			l.log.Log(context.Background(), level, endings[e.Role][over], "certificate", e.Name, "expires", e.Ends)
		}
	}
	for over, names := range clients {
		if len(names) > 0 && l.due(fmt.Sprint(pki.RoleClient, over)) {
			l.log.Warn(endings[pki.RoleClient][over], "count", len(names), "first", names[:min(len(names), 10)])
		}
	}
}
