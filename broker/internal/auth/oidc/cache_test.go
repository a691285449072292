package oidc

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

func TestKeysSurviveARestart(t *testing.T) {
	p, cache := newProvider(t), filepath.Join(t.TempDir(), "keys.json")
	start := func(issuer string) *Verifier {
		v, err := New(Config{Issuer: issuer, Audience: "trunkline", Cache: cache, Now: func() time.Time { return time.Unix(1500, 0) }})
		require.NoError(t, err)
		return v
	}
	withdrawn, good := p.token("1", p.key("1"), nil), p.token("2", p.key("2"), nil)
	require.NoError(t, os.WriteFile(cache, []byte("damaged"), 0o600))
	require.NoError(t, start(p.URL).Refresh(t.Context()))
	p.mu.Lock()
	delete(p.keys, "1")
	p.mu.Unlock()
	require.NoError(t, start(p.URL).Refresh(t.Context()))
	p.Close()

	v := start(p.URL)
	_, _, _, err := v.Verify(t.Context(), good)
	require.NoError(t, err)
	_, _, _, err = v.Verify(t.Context(), withdrawn)
	require.ErrorIs(t, err, protocol.ErrUnavailable)
	keys, err := v.Status()
	require.Equal(t, 1, keys)
	require.ErrorContains(t, err, p.URL)

	keys, _ = start(p.URL + "/other").Status()
	require.Zero(t, keys, "keys of another issuer do not count")
}
