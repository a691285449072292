package console

import (
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/protocol"
)

// audit reports a request that may change something, or that was refused. The brokers see only the console's own address.
func (c *Console) audit(r *http.Request, s *seat, err error) {
	if c.cfg.Audit == nil {
		return
	}
	var identity string
	if s != nil {
		if who, err := s.who(r.Context()); err == nil {
			identity = who.Identity
		}
	}
	if errors.As(err, &badRequest{}) {
		err = protocol.Errorf(protocol.CodeInvalidRequest, "%v", err)
	}
	c.cfg.Audit(identity, remoteAddr(r, c.cfg.TrustedProxies), r.Method+" "+r.URL.Path, err)
}

// remoteAddr returns the nearest address that is not a trusted proxy. Each proxy appends its peer to X-Forwarded-For, so the entries to
// the left of that address are the client's own claims.
func remoteAddr(r *http.Request, trusted []netip.Prefix) string {
	addr, ok := parseAddr(r.RemoteAddr)
	if !ok {
		return r.RemoteAddr
	}
	for _, hop := range slices.Backward(strings.Split(strings.Join(r.Header.Values("X-Forwarded-For"), ","), ",")) {
		next, ok := parseAddr(strings.TrimSpace(hop))
		if !ok || !slices.ContainsFunc(trusted, func(p netip.Prefix) bool { return p.Contains(addr) }) {
			break
		}
		addr = next
	}
	return addr.String()
}

// parseAddr reads an IP address with or without a port.
func parseAddr(text string) (netip.Addr, bool) {
	if withPort, err := netip.ParseAddrPort(text); err == nil {
		return withPort.Addr().Unmap().WithZone(""), true
	}
	addr, err := netip.ParseAddr(text)
	return addr.Unmap().WithZone(""), err == nil
}
