package pki

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
)

// PeerALPN is the application protocol of connections between brokers.
const PeerALPN = "trunkline-peer/1"

// renewEvery bounds how often SourceConfig.Renew is tried.
const renewEvery = time.Hour

// SourceConfig describes a Source.
type SourceConfig struct {
	Files
	FS storefs.FS // default: storefs.OS
	// Renew, if set, is called when the certificate has less than a third of its life left, at most once an hour. See Source.Now.
	Renew func() error
	// Broker is the owner of the certificate.
	Broker protocol.BrokerID
	// PeerHost and ClientHosts are the names under which other brokers and clients dial this one.
	PeerHost    string
	ClientHosts []string
	// HasPeers reports whether the cluster has other brokers. If so, the caller must keep calling [Source.Advance].
	HasPeers func() bool
	// Revoked are certificates that no other broker may show.
	Revoked *Revocations
	// ClientCAs are the CAs of all listeners. See [Source.checkMayIssueBrokers].
	ClientCAs []*Clients
	Log       *slog.Logger
}

// Source gives TLS configurations from files, as they are at each handshake; files that do not fit together leave the loaded ones in use.
type Source struct {
	cfg   SourceConfig
	now   atomic.Pointer[func() time.Time]
	files *watched[struct{}] // passes their contents to adopt

	rotation atomic.Pointer[rotation]
	changed  chan struct{} // capacity 1

	// strict is true once only certificates that name a broker count as a broker's.
	strict atomic.Bool

	mu      sync.Mutex
	renewed time.Time // last try, by the time then; guarded by mu
}

// loaded is what the files of a Source hold.
type loaded struct {
	cert       *tls.Certificate
	chain      []*x509.Certificate // of cert, beginning with the leaf
	cas        authorities
	ticketKeys [][32]byte
}

// NewSource loads the files once, so that mistakes show at start. A certificate that has expired is none: the broker could not be repaired by
// a new one while it runs, and the others may accept it still.
func NewSource(cfg SourceConfig) (*Source, error) { return newSource(cfg, time.Now) }

func newSource(cfg SourceConfig, now func() time.Time) (*Source, error) {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	cfg.FS = cmp.Or(cfg.FS, storefs.OS)
	s := &Source{cfg: cfg, changed: make(chan struct{}, 1)}
	s.Follow(now)
	var err error
	load := func() (struct{}, error) { return struct{}{}, s.load() }
	s.files, err = watch(cfg.FS, cfg.Log, load, cfg.CA, cfg.Cert, cfg.Key)
	return s, err
}

// Follow has the source go by now, for what is valid and when to renew. It begins with the wall clock; a broker whose clock is set wrong
// while it runs would refuse the certificates of all others, and show them one that is not valid yet.
func (s *Source) Follow(now func() time.Time) { s.now.Store(&now) }

// Now returns the time that the source goes by.
func (s *Source) Now() time.Time { return (*s.now.Load())() }

// Public returns the configuration of a server that asks clients for no certificate (QUIC). It follows changed
// files by itself.
func (s *Source) Public(alpn ...string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: alpn,
		Time:       s.Now,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			cert, _ := s.current()
			return cert, nil
		},
	}
}

// Server returns the configuration of one accepted mutual TLS handshake.
func (s *Source) Server() (*tls.Config, error) {
	cert, pool := s.current()
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		NextProtos:   []string{PeerALPN},
		Certificates: []tls.Certificate{*cert},
		ClientAuth:   tls.RequireAnyClientCert, // verify does the rest
		ClientCAs:    pool,
		Time:         s.Now,
		VerifyConnection: func(c tls.ConnectionState) error {
			return s.verify(s.inUse().cas, c.PeerCertificates, x509.ExtKeyUsageClientAuth, "")
		},
		// A resumed session would go on with a certificate that was replaced meanwhile.
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
	}, nil
}

// Client returns the configuration of one dialled mutual TLS handshake.
func (s *Source) Client(serverName string) (*tls.Config, error) {
	s.renew()
	return s.clientWith(s.inUse())(serverName)
}

func (s *Source) clientWith(l *loaded) ClientConfig {
	return func(serverName string) (*tls.Config, error) {
		return &tls.Config{
			MinVersion:         tls.VersionTLS13,
			NextProtos:         []string{PeerALPN},
			Certificates:       []tls.Certificate{*l.cert},
			ServerName:         serverName,
			Time:               s.Now,
			InsecureSkipVerify: true, // verify does it
			VerifyConnection: func(c tls.ConnectionState) error {
				return s.verify(l.cas, c.PeerCertificates, x509.ExtKeyUsageServerAuth, serverName)
			},
			DynamicRecordSizingDisabled: true,
		}, nil
	}
}

// RequireNames has the source refuse, from now on, brokers whose certificates do not name them.
func (s *Source) RequireNames() { s.strict.Store(true) }

// CheckBroker refuses the certificates of a completed handshake unless they make their owner the broker id now.
func (s *Source) CheckBroker(shown []*x509.Certificate, id protocol.BrokerID) error {
	own := s.inUse()
	return cmp.Or(s.checkIssuers(shown, own.cas, own.chain), CheckBroker(shown[0], id, s.strict.Load()))
}

// Leaf is the loaded certificate.
func (s *Source) Leaf() *x509.Certificate {
	cert, _ := s.current()
	return cert.Leaf
}

// NotAfter is when the loaded certificate expires.
func (s *Source) NotAfter() time.Time {
	cert, _ := s.current()
	return cert.Leaf.NotAfter
}

// current returns the newest pair that could be loaded.
func (s *Source) current() (*tls.Certificate, *x509.CertPool) {
	s.renew()
	l := s.inUse()
	return l.cert, l.cas.pool
}

// inUse checks the files for changes, and returns the certificate and CAs for a handshake.
func (s *Source) inUse() *loaded {
	s.files.current()
	return s.rotation.Load().inUse
}

// renew calls Renew if the time has come. It runs without the lock: Renew may take a while.
func (s *Source) renew() {
	if s.cfg.Renew == nil {
		return
	}
	now, leaf := s.Now(), s.inUse().cert.Leaf
	s.mu.Lock()
	due := needsRenewal(leaf, now) && (s.renewed.IsZero() || now.Sub(s.renewed).Abs() >= renewEvery)
	if due {
		s.renewed = now
	}
	s.mu.Unlock()
	if !due {
		return
	}
	if err := s.cfg.Renew(); err != nil {
		s.cfg.Log.Error("certificate could not be renewed", "file", s.cfg.Cert, "err", err)
	}
}

// readPair reads a certificate and its key, however an editor saved them: behind a byte-order mark the first certificate of a file would not
// be found.
func readPair(fsys storefs.FS, certFile, keyFile string) (tls.Certificate, error) {
	cert, err := storefs.ReadText(fsys, certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := storefs.ReadText(fsys, keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// load reads and adopts the files. It runs with the lock of s.files, so it must not call inUse.
func (s *Source) load() error {
	cert, err := readPair(s.cfg.FS, s.cfg.Cert, s.cfg.Key)
	if err != nil {
		return fmt.Errorf("pki: load %s and %s: %w", s.cfg.Cert, s.cfg.Key, err)
	}
	next := &loaded{cert: &cert}
	if next.chain, err = x509.ParseCertificates(slices.Concat(cert.Certificate...)); err != nil {
		return fmt.Errorf("pki: load %s: %w", s.cfg.Cert, err)
	}
	if next.cas, err = readAuthorities(s.cfg.FS, s.cfg.CA); err != nil {
		return err
	}
	if next.ticketKeys, err = ticketKeys(&cert); err != nil {
		return err
	}
	return s.adopt(next)
}

// Chain returns the certificate in use with its intermediate CAs, and the CAs that the broker trusts.
func (s *Source) Chain() (chain, cas []*x509.Certificate) {
	l := s.inUse()
	return l.chain, l.cas.certs
}
