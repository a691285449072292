package console

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// fakeStore is a SessionStore for one goroutine. Its writes fail with err.
type fakeStore struct {
	data map[[32]byte][]byte
	err  error
}

func (f *fakeStore) BeginConsoleSession(_ context.Context, id [32]byte, _ string, data []byte, _, _ time.Duration) error {
	f.data[id] = data // also a write that timed out may be applied
	return f.err
}

func (f *fakeStore) UseConsoleSession(_ context.Context, id [32]byte, _ time.Duration) ([]byte, bool) {
	data, ok := f.data[id]
	return data, ok
}

func (f *fakeStore) UpdateConsoleSession(_ context.Context, id [32]byte, data []byte) error {
	if f.data[id] != nil && f.err == nil {
		f.data[id] = data
	}
	return f.err
}

func (f *fakeStore) EndConsoleSession(_ context.Context, id [32]byte) error {
	if f.err == nil {
		delete(f.data, id)
	}
	return f.err
}

// balanced returns one browser at two consoles that share a store.
func balanced(t *testing.T) (one, two testUser, store *fakeStore) {
	store = &fakeStore{data: map[[32]byte][]byte{}}
	one = open(t, Config{Trusted: true, Sessions: func() SessionStore { return store }})
	two = testUser{t, New(one.c.cfg), one.header}
	t.Cleanup(func() { require.NoError(t, two.c.Close()) })
	return one, two, store
}

func TestLoginAndLogoutHoldOnAllConsoles(t *testing.T) {
	one, two, store := balanced(t)
	require.Equal(t, 200, one.ask("POST", "/api/v1/session", `{"token":"secret"}`, nil))
	require.Equal(t, 200, two.ask("GET", "/api/v1/topics", "", nil))
	cookie := one.header.Get("Cookie")
	require.Equal(t, 403, testUser{t, two.c, http.Header{"Cookie": {cookie}}}.ask("POST", "/api/v1/topics", `{"name":"x"}`, nil))

	store.err = protocol.ErrUnavailable
	require.Equal(t, 503, two.ask("DELETE", "/api/v1/session", "", nil))
	require.NotEqual(t, cookie, one.header.Get("Cookie"), "the browser is logged out anyway")
	store.err = nil
	one.header.Set("Cookie", cookie)
	require.Equal(t, 200, two.ask("DELETE", "/api/v1/session", "", nil))
	one.header.Set("Cookie", cookie)
	require.Equal(t, 401, one.ask("GET", "/api/v1/topics", "", nil))
}

func TestLoginWorksWithoutTheStore(t *testing.T) {
	one, _, store := balanced(t)
	store.err = protocol.ErrUnavailable
	require.Equal(t, 200, one.ask("POST", "/api/v1/session", `{"token":"secret"}`, nil))
	require.Equal(t, 200, one.ask("GET", "/api/v1/topics", "", nil))
	cookie := one.header.Get("Cookie")
	require.Equal(t, 200, one.ask("DELETE", "/api/v1/session", "", nil))
	one.header.Set("Cookie", cookie)
	require.Equal(t, 401, one.ask("GET", "/api/v1/topics", "", nil))
}

func TestRefusedTokenEndsTheSharedSession(t *testing.T) {
	one, two, store := balanced(t)
	require.Equal(t, 200, one.ask("POST", "/api/v1/session", `{"token":"secret"}`, nil))
	two.c.pool.connect = func(context.Context, string, ...client.Option) (*client.Client, error) { return nil, errRefused }
	require.Equal(t, 401, two.ask("GET", "/api/v1/topics", "", nil))
	require.Empty(t, store.data)
}

func TestLargeTokenIsNeitherInTheCookieNorReadableInTheStore(t *testing.T) {
	store := &fakeStore{data: map[[32]byte][]byte{}}
	s, token := sessions{store: func() SessionStore { return store }}, strings.Repeat("claims", 2000)
	secret := s.begin(t.Context(), "noc", token)
	require.Less(t, len(secret), 100)
	got, _ := s.token(t.Context(), secret)
	require.Equal(t, token, got)
	for _, data := range store.data {
		require.NotContains(t, string(data), "claims")
		data[len(data)/2]++
	}
	_, ok := s.token(t.Context(), secret)
	require.False(t, ok)
}
