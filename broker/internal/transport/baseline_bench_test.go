package transport_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime/debug"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/udp"
)

const (
	floorClients = 2000
	floorAtOnce  = 32 // handshakes
	// floorEnv makes the test program the clients of BenchmarkFloor, with the server's address and its CA file as arguments.
	floorEnv = "TRUNKLINE_TEST_FLOOR"
)

var floorConfig = &quic.Config{MaxIdleTimeout: time.Minute, InitialPacketSize: udp.FirstPacket}

// BenchmarkFloor is what connections cost with quic-go and TLS alone, so that no broker can do better: each has one stream, one goroutine, and
// says one byte. Clients run in a process of their own.
func BenchmarkFloor(b *testing.B) {
	dir := b.TempDir()
	ca, err := pki.EnsureCA(dir)
	require.NoError(b, err)
	files, err := pki.Issue(dir, pki.BrokerName(1), []string{"127.0.0.1"}, pki.Peer)
	require.NoError(b, err)
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	require.NoError(b, err)
	socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(b, err)
	defer socket.Close()
	server := &quic.Transport{Conn: socket}
	defer server.Close()
	l, err := server.Listen(&tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{protocol.ALPN}}, floorConfig)
	require.NoError(b, err)
	empty := resident(b)

	clients := exec.CommandContext(b.Context(), os.Args[0], l.Addr().String(), ca)
	clients.Env, clients.Stderr = append(os.Environ(), floorEnv+"=1"), os.Stderr
	stay, err := clients.StdinPipe()
	require.NoError(b, err)
	connected, err := clients.StdoutPipe()
	require.NoError(b, err)
	go echoAll(b.Context(), l)
	began := time.Now()
	require.NoError(b, clients.Start())
	_, err = connected.Read(make([]byte, 1))
	require.NoError(b, err)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(time.Since(began).Seconds(), "s/all")
	b.ReportMetric(float64(resident(b)-empty)/1024/floorClients, "KiB/connection")
	require.NoError(b, stay.Close())
	require.NoError(b, clients.Wait())
}

func echoAll(ctx context.Context, l *quic.Listener) {
	for {
		c, err := l.Accept(ctx)
		if err != nil {
			return
		}
		go func() {
			if s, err := c.AcceptStream(ctx); err == nil {
				_, _ = io.CopyBuffer(s, s, make([]byte, 1))
			}
		}()
	}
}

// resident returns the memory of this process, once all that it can do without is given back. A stack shrinks by half with each collection.
func resident(b *testing.B) int {
	for range 4 {
		time.Sleep(250 * time.Millisecond)
		debug.FreeOSMemory()
	}
	text, err := os.ReadFile("/proc/self/statm")
	require.NoError(b, err)
	var size, pages int
	_, err = fmt.Sscan(string(text), &size, &pages)
	require.NoError(b, err)
	return pages * os.Getpagesize()
}

// dialFloor connects all clients, says so, and keeps them until its input ends.
func dialFloor(addr, caFile string) error {
	ca, err := os.ReadFile(caFile)
	if err != nil {
		return err
	}
	conf := &tls.Config{RootCAs: x509.NewCertPool(), NextProtos: []string{protocol.ALPN}}
	conf.RootCAs.AppendCertsFromPEM(ca)
	var all errgroup.Group
	all.SetLimit(floorAtOnce)
	for range floorClients {
		all.Go(func() error { return sayOneByte(addr, conf) })
	}
	if err := all.Wait(); err != nil {
		return err
	}
	fmt.Println()
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

func sayOneByte(addr string, conf *tls.Config) error {
	c, err := quic.DialAddr(context.Background(), addr, conf, floorConfig)
	if err != nil {
		return err
	}
	s, err := c.OpenStream()
	if err != nil {
		return err
	}
	one := make([]byte, 1)
	if _, err = s.Write(one); err == nil {
		_, err = s.Read(one)
	}
	return err
}
