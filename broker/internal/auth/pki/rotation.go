package pki

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"
)

// rotation is a Source's progress towards the contents of its files. It never changes.
//
// Whether a change of CA is safe depends on the files of other brokers, so it takes up to three steps. Added CAs are
// trusted at once. A certificate from another CA is presented when the other brokers accept it. Removed CAs are dropped
// when no other broker presents a certificate of theirs. Brokers therefore converge, without ever refusing each other,
// in whichever order they receive their files.
type rotation struct {
	inUse, wanted *loaded
	blocked       error // why the last attempt at the next step failed
}

// ClientConfig returns the TLS configuration for dialling another broker, like [Source.Client].
type ClientConfig = func(serverName string) (*tls.Config, error)

// adopt checks the contents of changed files, and takes the steps that need no other broker's consent.
func (s *Source) adopt(wanted *loaded) error {
	for {
		before, inUse := s.rotation.Load(), wanted
		if before != nil {
			old, hasPeers := before.inUse, s.cfg.HasPeers != nil && s.cfg.HasPeers()
			if err := s.checkRenewal(old, wanted, hasPeers); err != nil {
				return fmt.Errorf("%s: %w", s.cfg.Cert, err)
			}
			// A certificate that the other brokers refuse already is not worth keeping.
			if hasPeers && cmp.Or(append(s.peerChecks(old), s.checkGrace(old))...) == nil {
				inUse = s.firstStep(old, wanted)
			}
		}
		if s.rotation.CompareAndSwap(before, &rotation{inUse: inUse, wanted: wanted}) {
			break
		}
	}
	select {
	case s.changed <- struct{}{}:
	default:
	}
	return nil
}

func (s *Source) firstStep(old, wanted *loaded) *loaded {
	both := wanted.cas.union(old.cas)
	newRoots := both.rootsOf(wanted.chain, s.Now())
	for _, root := range both.rootsOf(old.chain, s.Now()) { // another broker may trust any one of them alone
		if !slices.ContainsFunc(newRoots, root.Equal) {
			return old.trusting(both)
		}
	}
	return wanted.trusting(both)
}

// trusting returns l with other CAs. It returns l itself if they are the same.
func (l *loaded) trusting(cas authorities) *loaded {
	if l.cas.pool.Equal(cas.pool) {
		return l
	}
	changed := *l
	changed.cas = cas
	return &changed
}

func (a authorities) union(b authorities) authorities {
	both := authorities{pool: a.pool.Clone(), certs: slices.Clone(a.certs)}
	for _, ca := range b.certs {
		if !slices.ContainsFunc(a.certs, ca.Equal) {
			both.pool.AddCert(ca)
			both.certs = append(both.certs, ca)
		}
	}
	return both
}

// rootsOf returns the CAs that vouch for a chain.
func (a authorities) rootsOf(shown []*x509.Certificate, now time.Time) (roots []*x509.Certificate) {
	chains, _ := a.verifyWithGrace(shown, x509.ExtKeyUsageAny, "", now) // a refused chain has none
	for _, chain := range chains {
		roots = append(roots, chain[len(chain)-1])
	}
	return roots
}

// Changed is signalled when [Source.Advance] may have new work.
func (s *Source) Changed() <-chan struct{} { return s.changed }

// Advance takes the remaining steps of a change of CA. Before each, it calls try with the configurations after and
// before the step, and stops if that returns an error.
func (s *Source) Advance(try func(after, before ClientConfig) error) {
	s.files.current()
	for r := s.rotation.Load(); r.inUse != r.wanted; r = s.rotation.Load() {
		next, waiting := r.wanted, "the CAs that were removed from "+s.cfg.CA+" are still trusted"
		if r.inUse.cert != r.wanted.cert {
			next, waiting = r.wanted.trusting(r.inUse.cas), s.cfg.Cert+" is from a CA that every broker must trust first"
		}
		err := try(s.clientWith(next), s.clientWith(r.inUse))
		if err != nil {
			err, next = fmt.Errorf("%s: %w", waiting, err), r.inUse
		}
		switch {
		case !s.rotation.CompareAndSwap(r, &rotation{inUse: next, wanted: r.wanted, blocked: err}):
		case err != nil:
			if r.blocked == nil {
				s.cfg.Log.Warn("the change of CA waits for other brokers", "err", err)
			}
			return
		case next == r.wanted:
			s.cfg.Log.Info("the change of CA is complete")
		}
	}
}

// Refusal returns why the files on disk are not, or not fully, in use. It returns nil if they are.
func (s *Source) Refusal() error { return cmp.Or(s.files.refusal(), s.rotation.Load().blocked) }
