package pki

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

func TestExpiries(t *testing.T) {
	dir, later := t.TempDir(), t.TempDir()
	made := time.Now().Add(-caLife + Soon)
	s := sourceAt(t, dir, BrokerName(1), made, time.Now)
	ca, _ := caPaths(dir)
	_, err := EnsureCA(later)
	require.NoError(t, err)
	laterCA, _ := caPaths(later)
	read := func(files ...string) (text []byte) {
		for _, f := range files {
			b, err := os.ReadFile(f)
			require.NoError(t, err)
			text = append(text, b...)
		}
		return text
	}
	both := filepath.Join(t.TempDir(), "both.pem")
	require.NoError(t, os.WriteFile(both, read(laterCA, ca), 0o600))
	clients, err := NewClients(storefs.OS, both, nil)
	require.NoError(t, err)
	require.Len(t, clients.Expiries(time.Now()), 2)
	require.Len(t, clients.Expiries(time.Now().Add(2*Soon)), 1, "nobody needs the one that has ended")
	require.Len(t, clients.Expiries(time.Now().Add(2*caLife)), 2)
	require.Empty(t, (*Clients)(nil).Expiries(time.Now()))

	require.NoError(t, os.WriteFile(ca, read(both), 0o600))
	own := s.Expiries()
	require.Len(t, own, 2, "the CA that did not sign the certificate does not matter")
	require.Equal(t, []string{RoleBroker, RoleCA}, []string{own[0].Role, own[1].Role})
	require.WithinDuration(t, made.Add(leafLife), own[0].Ends, time.Minute)
	require.WithinDuration(t, made.Add(caLife), own[1].Ends, time.Minute)
}
