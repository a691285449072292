package broker

import (
	"fmt"
	"net/netip"
	"strings"
)

// TrustedProxies returns the address blocks of AdminTrustedProxies.
func (c Config) TrustedProxies() ([]netip.Prefix, error) {
	var blocks []netip.Prefix
	for text := range strings.FieldsSeq(strings.ReplaceAll(c.AdminTrustedProxies, ",", " ")) {
		block, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, fmt.Errorf("admin_trusted_proxies: %q is not an address block such as 10.0.0.0/24", text)
		}
		blocks = append(blocks, block)
	}
	return blocks, nil
}
