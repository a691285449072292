package transport

import (
	"context"
	"crypto/x509"
	"maps"
	"sync"

	"github.com/trunkline/trunkline/protocol"
)

// certifiedConns are the open connections of clients that showed a certificate, and its chain.
type certifiedConns struct {
	check func([]*x509.Certificate) error // Config.CheckClient
	gate  *admission

	mu    sync.Mutex
	conns map[Conn][]*x509.Certificate // guarded by mu
}

// admit reports whether a client may stay. It is remembered before it is checked: a certificate that is refused from now on is found here or
// by recheck.
func (o *certifiedConns) admit(c Conn, chains [][]*x509.Certificate) bool {
	if len(chains) == 0 {
		return true
	}
	chain := chains[0]
	o.mu.Lock()
	o.conns[c] = chain
	o.mu.Unlock()
	context.AfterFunc(c.Context(), func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		delete(o.conns, c)
	})
	return o.recheck(c, chain)
}

// recheck closes the connection if its certificates are refused. The client is told why.
func (o *certifiedConns) recheck(c Conn, chain []*x509.Certificate) bool {
	if o.check == nil {
		return true
	}
	err := o.check(chain)
	if err == nil {
		return true
	}
	o.gate.mistrusted(c.RemoteAddr(), "client", err)
	_ = c.Close(protocol.CodeUnauthorized, err.Error())
	return false
}

func (o *certifiedConns) open() map[Conn][]*x509.Certificate {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.conns)
}

// Recheck asks Config.CheckClient again about every client that is connected, and closes the connections that it refuses now.
func (l *Listener) Recheck() {
	for c, chain := range l.certified.open() {
		l.certified.recheck(c, chain)
	}
}

// Certificates returns the certificates of the clients that are connected, in no order.
func (l *Listener) Certificates() []*x509.Certificate {
	var own []*x509.Certificate
	for _, chain := range l.certified.open() {
		own = append(own, chain[0])
	}
	return own
}
