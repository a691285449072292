// Package accept has what the listeners on TCP share: accepting connections at a limited rate, and the TLS handshake.
package accept

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/wait"
)

// Policy says how one listener treats its clients. The zero value is a default listener without TLS.
type Policy struct {
	backend.Listener
	TLS *tls.Config // nil for plain text
	// CheckClient returns an error if a client with this verified chain of certificates must be refused.
	CheckClient func([]*x509.Certificate) error
}

// pause follows a failure to accept, such as a lack of file descriptors.
const pause = 100 * time.Millisecond

// Pace returns a limiter for so many connections per second; 0 means no limit.
func Pace(perSecond int) *rate.Limiter {
	if perSecond == 0 {
		return rate.NewLimiter(rate.Inf, 0)
	}
	return rate.NewLimiter(rate.Limit(perSecond), perSecond)
}

// Loop passes the connections of l to serve, which must not block, and must release their leases. It closes l and
// returns when ctx ends.
func Loop(ctx context.Context, l net.Listener, pace *rate.Limiter, slots budget.Demand, serve func(net.Conn, *budget.Lease), failed func(error)) {
	defer func() { _ = l.Close() }()
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	for pace.Wait(ctx) == nil {
		switch socket, err := l.Accept(); {
		case err == nil:
			if lease, err := slots.AcquireSocket(ctx, socket); err == nil {
				serve(socket, lease)
			}
		case errors.Is(err, net.ErrClosed):
			return
		default:
			failed(err)
			wait.For(ctx, pause)
		}
	}
}

// TLSHandshakeRecord is the first byte that a TLS client sends.
const TLSHandshakeRecord = 22

// ErrNotTLS is the error of a handshake with a client that has sent something else.
var ErrNotTLS = errors.New("the client does not speak TLS")

// Handshake starts TLS, and returns the client's verified certificates if it has any. It calls onBadCertificate if it
// refuses them.
func Handshake(ctx context.Context, socket net.Conn, cfg *tls.Config, onBadCertificate func(net.Addr, error)) (*tls.Conn, []*x509.Certificate, error) {
	secure := tls.Server(socket, cfg)
	err := secure.HandshakeContext(ctx)
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return nil, nil, ErrNotTLS
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		onBadCertificate(socket.RemoteAddr(), err)
	}
	switch {
	case err != nil && strings.HasSuffix(err.Error(), "bad record MAC"): // OpenSSL does not encrypt its alert; crypto/tls exports no such error
		return nil, nil, fmt.Errorf("the client probably refused this broker's certificate: check its CA, and that the certificate names the "+
			"hosts that the client dials (%w)", err)
	case err != nil:
		return nil, nil, fmt.Errorf("the TLS handshake failed: %w", err)
	}
	if chains := secure.ConnectionState().VerifiedChains; len(chains) > 0 {
		return secure, chains[0], nil
	}
	return secure, nil, nil
}

// Abandoned reports whether an error only says that the connection was closed, as it is by a load balancer's probe.
func Abandoned(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, net.ErrClosed)
}
