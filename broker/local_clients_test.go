package broker

import (
	"crypto/x509"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLocalSeed(t *testing.T) {
	cert := &x509.Certificate{DNSNames: []string{"*.example"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	for _, c := range [][3]string{
		{"127.0.0.1:7400", "127.0.0.1:7400", ""},
		{"127.0.0.1:7410", "[::]:7400", "127.0.0.1@127.0.0.1:7400"},
		{"b1.example:443", "[2001:db8::1]:7400", "[b1.example@2001:db8::1]:7400"},
		{"proxy.test:7400", "0.0.0.0:7400", "local.example@127.0.0.1:7400"},
	} {
		require.Equal(t, c[2], localSeed(c[0], c[1], cert))
	}
}
