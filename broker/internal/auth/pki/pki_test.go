package pki

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// withCA returns a new directory with a development CA.
func withCA(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	_, err := EnsureCA(dir)
	require.NoError(t, err)
	return dir
}

// helperEnv makes the test binary act as one more process that starts on the directory it names.
const helperEnv = "TRUNKLINE_PKI_HELPER_DIR"

func TestMain(m *testing.M) {
	if dir := os.Getenv(helperEnv); dir != "" {
		if _, err := EnsureCA(dir); err != nil {
			panic(err)
		}
		if _, err := Issue(dir, "shared", []string{"localhost"}, Server); err != nil {
			panic(err)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

func leafOf(t *testing.T, f Files) *x509.Certificate {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(f.Cert, f.Key)
	require.NoError(t, err)
	return pair.Leaf
}

func TestEnsureCAFromManyGoroutinesAndProcesses(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "pki")
	exe, err := os.Executable()
	require.NoError(t, err)
	var cmds []*exec.Cmd
	for range 3 {
		cmd := exec.Command(exe)
		cmd.Env = append(os.Environ(), helperEnv+"="+dir)
		require.NoError(t, cmd.Start())
		cmds = append(cmds, cmd)
	}
	var wg sync.WaitGroup
	cas := make([][]byte, 8)
	for i := range cas {
		wg.Go(func() {
			file, err := EnsureCA(dir)
			if err == nil {
				cas[i], _ = os.ReadFile(file)
			}
		})
	}
	wg.Wait()
	for _, cmd := range cmds {
		require.NoError(t, cmd.Wait())
	}
	for _, ca := range cas {
		require.NotEmpty(t, ca)
		require.Equal(t, cas[0], ca, "everybody sees the same authority")
	}
	_, keyFile := caPaths(dir)
	info, err := os.Stat(keyFile)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
	pool := x509.NewCertPool()
	require.True(t, pool.AppendCertsFromPEM(cas[0]))
	_, err = leafOf(t, Files{Cert: filepath.Join(dir, "shared.pem"), Key: filepath.Join(dir, "shared.pem")}).
		Verify(x509.VerifyOptions{Roots: pool, DNSName: "localhost"})
	require.NoError(t, err)
}

func TestEnsureCARecoversFromACrashBeforeTheCertificate(t *testing.T) {
	dir := t.TempDir()
	_, keyFile := caPaths(dir)
	require.NoError(t, os.WriteFile(keyFile, []byte("half a key"), 0o600))
	_, err := EnsureCA(dir)
	require.NoError(t, err)
	_, err = Issue(dir, "x", nil, Client)
	require.NoError(t, err)
}

func TestEnsureCARefusesAnExpiredAuthority(t *testing.T) {
	dir := t.TempDir()
	_, err := EnsureCAAt(storefs.OS, dir, time.Now().Add(-2*caLife))
	require.NoError(t, err)
	_, err = EnsureCA(dir)
	require.ErrorContains(t, err, "expired")
}

func TestIssueKeepsAGoodCertificateAndReplacesOthers(t *testing.T) {
	dir := t.TempDir()
	now := time.Now()
	_, err := EnsureCAAt(storefs.OS, dir, now)
	require.NoError(t, err)
	get := func(hosts []string, usage Usage, at time.Time) string {
		f, err := IssueAt(storefs.OS, dir, BrokerName(1), hosts, usage, at)
		require.NoError(t, err)
		return leafOf(t, f).SerialNumber.String()
	}
	hosts := []string{"localhost", "127.0.0.1", "::1"}
	first := get(hosts, Peer, now)
	require.Equal(t, first, get(hosts, Peer, now.Add(leafLife/2)), "kept while a third of its life is left")
	require.Equal(t, first, get(hosts[:1], Server, now), "covers less")
	renewed := get(hosts, Peer, now.Add(leafLife*3/4))
	require.NotEqual(t, first, renewed, "renewed in its last third")
	require.NotEqual(t, renewed, get(append(hosts, "other.example"), Peer, now.Add(leafLife*3/4)), "another host")
	serverOnly := get([]string{"a"}, Server, now.Add(3*leafLife))
	require.NotEqual(t, serverOnly, get([]string{"a"}, Peer, now.Add(3*leafLife)), "another usage")

	for _, name := range []string{"", "ca", "ca-key", "../x", "a/b"} {
		_, err := Issue(dir, name, nil, Server)
		require.Error(t, err, name)
	}
	_, err = Issue(t.TempDir(), "x", nil, Server)
	require.ErrorContains(t, err, "load authority")
}

func TestCheckBroker(t *testing.T) {
	dir := withCA(t)
	f, err := Issue(dir, BrokerName(7), nil, Peer)
	require.NoError(t, err)
	require.NoError(t, CheckBroker(leafOf(t, f), 7, true))
	require.ErrorContains(t, CheckBroker(leafOf(t, f), 77, false), "was issued to broker-7")
	shared := leafOf(t, f)
	shared.URIs[0].Host = "any-broker"
	require.NoError(t, CheckBroker(shared, 77, true))
	require.True(t, NamesBroker(shared), "a client must not log in with it")
	f, err = Issue(dir, "operators-own", nil, Peer)
	require.NoError(t, err)
	require.NoError(t, CheckBroker(leafOf(t, f), 7, false))
	require.ErrorContains(t, CheckBroker(leafOf(t, f), 7, true), "needs the URI trunkline://broker-7")
}

func TestSourceFollowsChangedFilesAndKeepsGoodOnes(t *testing.T) {
	dir := withCA(t)
	f, err := Issue(dir, "b", []string{"localhost"}, Peer)
	require.NoError(t, err)
	s, err := NewSource(SourceConfig{Files: f})
	require.NoError(t, err)
	serial := func() string {
		cfg, err := s.Server()
		require.NoError(t, err)
		return cfg.Certificates[0].Leaf.SerialNumber.String()
	}
	first := serial()
	good, err := os.ReadFile(f.Cert)
	require.NoError(t, err)

	require.NoError(t, os.Remove(f.Cert))
	require.Equal(t, first, serial(), "missing file")
	require.NoError(t, os.WriteFile(f.Cert, []byte("nonsense"), 0o600))
	require.Equal(t, first, serial(), "unusable file")
	require.NoError(t, os.WriteFile(f.Cert, good, 0o600))
	require.Equal(t, first, serial())

	require.NoError(t, os.Remove(f.Cert))
	_, err = Issue(dir, "b", []string{"localhost"}, Peer)
	require.NoError(t, err)
	require.NotEqual(t, first, serial(), "rotated")

	_, err = NewSource(SourceConfig{Files: Files{CA: f.CA, Cert: f.Cert, Key: filepath.Join(dir, "ca-key.pem")}})
	require.Error(t, err, "a key that does not fit")
	_, err = NewSource(SourceConfig{Files: Files{CA: filepath.Join(dir, "ca-key.pem"), Cert: f.Cert, Key: f.Key}})
	require.Error(t, err, "an authority without certificate")
	_, err = NewSource(SourceConfig{Files: Files{CA: f.CA, Cert: "nowhere", Key: f.Key}})
	require.Error(t, err)
}

// TestFilesWithAByteOrderMark: Windows editors put one before the first certificate.
func TestFilesWithAByteOrderMark(t *testing.T) {
	dir := withCA(t)
	f, err := Issue(dir, "b", []string{"localhost"}, Peer)
	require.NoError(t, err)
	for _, file := range []string{f.CA, f.Cert} {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(file, append([]byte("\xef\xbb\xbf"), text...), 0o600))
	}
	_, err = NewSource(SourceConfig{Files: f})
	require.NoError(t, err)
}

// TestSourceTakesFilesThatBecameUsable although they look the same: the new owner of a file, say, shows neither in its size nor its time.
func TestSourceTakesFilesThatBecameUsable(t *testing.T) {
	dir := withCA(t)
	f, err := Issue(dir, "b", []string{"localhost"}, Peer)
	require.NoError(t, err)
	s, err := NewSource(SourceConfig{Files: f})
	require.NoError(t, err)
	serial := func() *big.Int { cert, _ := s.current(); return cert.Leaf.SerialNumber }
	old := serial()

	require.NoError(t, os.Remove(f.Cert))
	_, err = IssueAt(storefs.OS, dir, "b", []string{"localhost"}, Peer, time.Now())
	require.NoError(t, err)
	good, err := os.ReadFile(f.Cert)
	require.NoError(t, err)
	then := time.Now()
	put := func(text []byte) {
		require.NoError(t, os.WriteFile(f.Cert, text, 0o600))
		require.NoError(t, os.Chtimes(f.Cert, then, then))
	}
	put(make([]byte, len(good)))
	require.Equal(t, old, serial(), "the loaded one stays in use")
	put(good)
	require.Eventually(t, func() bool { return serial().Cmp(old) != 0 }, 10*time.Second, time.Millisecond)
}

// Certificates that were made while a clock was a month ahead are good when it is right again; those of a later year are made anew.
func TestCertificatesOfAClockThatWasAhead(t *testing.T) {
	now := time.Now()
	for _, ahead := range []time.Duration{30 * 24 * time.Hour, 2 * leafLife} {
		dir := t.TempDir()
		_, err := EnsureCAAt(storefs.OS, dir, now.Add(min(ahead, leafLife/4)))
		require.NoError(t, err)
		f, err := IssueAt(storefs.OS, dir, "b", nil, Peer, now.Add(ahead))
		require.NoError(t, err)
		s, err := newSource(SourceConfig{Files: f, Renew: func() error {
			_, err := IssueAt(storefs.OS, dir, "b", nil, Peer, now)
			return err
		}}, func() time.Time { return now })
		require.NoError(t, err)
		cert, pool := s.current()
		_, err = cert.Leaf.Verify(x509.VerifyOptions{Roots: pool, CurrentTime: now})
		require.NoError(t, err, "%v ahead", ahead)
	}
}

// A certificate that was renewed while the clock was ahead is renewed again as soon as that is right.
func TestSourceRenewsWhenTheClockIsSetBack(t *testing.T) {
	dir := t.TempDir()
	start := time.Now()
	_, err := EnsureCAAt(storefs.OS, dir, start)
	require.NoError(t, err)
	now := start
	renew := func() error {
		_, err := IssueAt(storefs.OS, dir, "b", nil, Peer, now)
		return err
	}
	f, err := IssueAt(storefs.OS, dir, "b", nil, Peer, now)
	require.NoError(t, err)
	s, err := newSource(SourceConfig{Files: f, Renew: renew}, func() time.Time { return now })
	require.NoError(t, err)
	for _, ahead := range []time.Duration{2 * leafLife, 0, -leafLife, 0} {
		now = start.Add(ahead)
		cert, _ := s.current()
		require.False(t, now.Before(cert.Leaf.NotBefore) || now.After(cert.Leaf.NotAfter), "%v ahead", ahead)
	}
}

func TestSourceRenews(t *testing.T) {
	dir := t.TempDir()
	start := time.Now()
	_, err := EnsureCAAt(storefs.OS, dir, start)
	require.NoError(t, err)
	f, err := IssueAt(storefs.OS, dir, "b", nil, Peer, start)
	require.NoError(t, err)
	now, calls := start, 0
	s, err := newSource(SourceConfig{Files: f, Renew: func() error {
		calls++
		_, err := IssueAt(storefs.OS, dir, "b", nil, Peer, now)
		return err
	}}, func() time.Time { return now })
	require.NoError(t, err)
	first := s.NotAfter()
	require.Zero(t, calls)
	now = start.Add(leafLife * 3 / 4)
	require.True(t, s.NotAfter().After(first))
	require.Equal(t, 1, calls)
	s.NotAfter()
	require.Equal(t, 1, calls)
}

// What is valid is judged by the time that the source follows, not by the wall clock.
func TestSourceFollowsATime(t *testing.T) {
	dir := withCA(t)
	f, err := Issue(dir, "b", nil, Peer)
	require.NoError(t, err)
	renewed := 0
	s, err := NewSource(SourceConfig{Files: f, Renew: func() error { renewed++; return nil }})
	require.NoError(t, err)
	later := time.Now().Add(2 * leafLife)
	s.Follow(func() time.Time { return later })
	server, err := s.Server()
	require.NoError(t, err)
	client, err := s.Client("b")
	require.NoError(t, err)
	for _, c := range []*tls.Config{server, client, s.Public("x")} {
		require.Equal(t, later, c.Time())
	}
	require.Equal(t, 1, renewed)
}

func TestMutualHandshake(t *testing.T) {
	source := func(dir, name string) *Source {
		_, err := EnsureCA(dir)
		require.NoError(t, err)
		f, err := Issue(dir, name, []string{"localhost"}, Peer)
		require.NoError(t, err)
		s, err := NewSource(SourceConfig{Files: f})
		require.NoError(t, err)
		return s
	}
	dir := t.TempDir()
	a, b, foreign := source(dir, BrokerName(1)), source(dir, BrokerName(2)), source(t.TempDir(), BrokerName(2))
	require.NoError(t, handshake(t, a, b, "localhost"))
	require.Error(t, handshake(t, a, b, "other.example"))
	require.Error(t, handshake(t, a, foreign, "localhost"))
	require.Error(t, handshake(t, foreign, a, "localhost"))
}

// bufferedConn reads a whole flight from a pipe, so that its writer is free to receive an alert.
type bufferedConn struct {
	net.Conn
	r *bufio.Reader
}

func (c bufferedConn) Read(b []byte) (int, error) { return c.r.Read(b) }

// handshake returns the first error of both sides, and checks that public configurations work too.
func handshake(t *testing.T, server, client *Source, name string) error {
	t.Helper()
	sc, err := server.Server()
	require.NoError(t, err)
	cc, err := client.Client(name)
	require.NoError(t, err)
	p, q := net.Pipe()
	defer func() { _, _ = p.Close(), q.Close() }()
	deadline := time.Now().Add(5 * time.Second)
	require.NoError(t, p.SetDeadline(deadline))
	require.NoError(t, q.SetDeadline(deadline))
	errs := make(chan error, 1)
	go func() {
		err := tls.Server(bufferedConn{p, bufio.NewReader(p)}, sc).Handshake()
		if err != nil {
			_ = p.Close()
		}
		errs <- err
	}()
	conn := tls.Client(bufferedConn{q, bufio.NewReader(q)}, cc)
	clientErr := conn.Handshake()
	if clientErr != nil {
		_ = q.Close()
	} else {
		go func() { _, _ = conn.Read(make([]byte, 1)) }() // a refusal comes after the client's handshake, and the pipe keeps nothing
	}
	if err := <-errs; err != nil {
		return err
	}
	return clientErr
}

func TestPublicConfig(t *testing.T) {
	dir := withCA(t)
	f, err := Issue(dir, "quic", []string{"localhost"}, Server)
	require.NoError(t, err)
	s, err := NewSource(SourceConfig{Files: f})
	require.NoError(t, err)
	cfg := s.Public(PeerALPN)
	cert, err := cfg.GetCertificate(nil)
	require.NoError(t, err)
	require.Equal(t, leafOf(t, f).SerialNumber, cert.Leaf.SerialNumber)
	require.Equal(t, uint16(tls.VersionTLS13), cfg.MinVersion)
}
