package mux

import (
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAPeerThatIsOnlyBusyIsNotStalled(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0") // its kernel acknowledges data although nobody accepts
	require.NoError(t, err)
	defer ln.Close()
	conn, err := net.Dial("tcp", ln.Addr().String())
	require.NoError(t, err)
	s := Client(conn, Config{})
	defer s.Wait()
	defer s.Abort()
	s.AbortIfStalled(500 * time.Millisecond)
	require.NoError(t, s.Context().Err())
}
