package console

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/sockets"
)

// realCluster is a console in front of a real broker with access control, as its administrator sees it.
type realCluster struct {
	testUser
	client *client.Client
	broker *broker.Broker
}

func openReal(t *testing.T, provider *Provider) *realCluster {
	t.Parallel()
	cfg := broker.Config{
		DataDir: t.TempDir(), Listen: "127.0.0.1:0", RaftListen: "127.0.0.1:0", AdminListen: "127.0.0.1:0",
		Auth:   broker.AuthConfig{AccessControl: true, OIDCIssuer: orZero(provider).Issuer, OIDCAudience: orZero(provider).Audience},
		Limits: broker.LimitsConfig{DiskReserve: 1}, Log: broker.LogConfig{Level: "error"},
	}
	b, err := broker.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	await(t, func() bool { return b.Ready() == nil && b.AsksForToken() && b.CheckLocalToken() == nil })
	c := New(Config{
		Provider: provider, AlarmsTopic: "alarms", Sessions: func() SessionStore { return b },
		Connect: func(ctx context.Context, token string, more ...client.Option) (*client.Client, error) {
			if token == "" {
				return nil, client.ErrUnauthorized
			}
			return client.Connect(ctx, []string{b.Addr()}, append(more, sockets.InProcessOption(b.DialInProcess).(client.Option), client.WithToken([]byte(token)))...)
		},
	})
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	token, err := os.ReadFile(filepath.Join(cfg.DataDir, "operator-token"))
	require.NoError(t, err)
	return (&realCluster{testUser: testUser{t: t, c: c}, broker: b}).withToken(strings.TrimSpace(string(token)))
}

func (v *realCluster) withToken(token string) *realCluster {
	c, err := v.c.cfg.Connect(v.t.Context(), token, client.WithName("rating"))
	require.NoError(v.t, err)
	v.t.Cleanup(func() { _ = c.Close(context.WithoutCancel(v.t.Context())) })
	return &realCluster{testUser{v.t, v.c, http.Header{"Authorization": {"Bearer " + token}, csrfHeader: {"1"}}}, c, v.broker}
}

// as creates an identity, applies a change to it, and returns its view.
func (v *realCluster) as(name, change string) *realCluster {
	v.do("POST", "identities", `{"name":"`+name+`"}`)
	v.do("PATCH", "identities/"+name, change)
	return v.withToken(call[struct{ Token string }](v, "POST", "identities/"+name+"/tokens", `{"name":"t"}`).Token)
}

// call makes a request that must succeed.
func call[T any](v *realCluster, method, path, body string) (out T) {
	v.t.Helper()
	var raw json.RawMessage
	status := v.ask(method, "/api/v1/"+path, body, &raw)
	require.Equal(v.t, 200, status, "%s %s: %s", method, path, raw)
	require.NoError(v.t, json.Unmarshal(raw, &out))
	return out
}

func get[T any](v *realCluster, path string) T {
	v.t.Helper()
	return call[T](v, "GET", path, "")
}

func (v *realCluster) do(method, path, body string) {
	v.t.Helper()
	call[any](v, method, path, body)
}

// refusal returns the code of a request that fails.
func (v *realCluster) refusal(method, path, body string) string {
	v.t.Helper()
	var p problem
	v.ask(method, "/api/v1/"+path, body, &p)
	return p.Code
}

func (v *realCluster) topic(name string, values ...string) {
	v.t.Helper()
	v.do("POST", "topics", `{"name":"`+name+`"}`)
	if len(values) > 0 {
		v.publish(name, values...)
	}
}

func (v *realCluster) publish(topic string, values ...string) {
	v.t.Helper()
	v.do("POST", "topics/"+topic+"/records/batch", `{"records":[{"value":"`+strings.Join(values, `"},{"value":"`)+`"}]}`)
}

// await polls in the test's own goroutine, so that the condition may fail the test.
func await(t *testing.T, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !condition(); time.Sleep(20 * time.Millisecond) {
		require.True(t, time.Now().Before(end), "the condition never held")
	}
}
