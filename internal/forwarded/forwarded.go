// Package forwarded finds the address of an HTTP client behind reverse proxies.
package forwarded

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// ClientAddr returns the nearest address that is not a trusted proxy. Each proxy appends its peer to X-Forwarded-For, so the entries to
// the left of that address are the client's own claims.
func ClientAddr(r *http.Request, trusted []netip.Prefix) string {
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
