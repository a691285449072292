package admin

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

func TestNamesInMetricsNeedALogin(t *testing.T) {
	reg := prometheus.NewRegistry()
	gauge := func(name string, labels ...string) *prometheus.GaugeVec {
		return promauto.With(reg).NewGaugeVec(prometheus.GaugeOpts{Name: name}, labels)
	}
	oldest := gauge(oldestUnacknowledged, "topic", "subscription")
	oldest.WithLabelValues("secret.a", "secret").Set(5)
	oldest.WithLabelValues("secret.b", "secret").Set(901)
	gauge("connections", "account").WithLabelValues("secret.admin").Set(1)
	gauge("lag", "peer").WithLabelValues("2").Set(3)

	hide := true
	answers := map[string]error{"wrong": protocol.ErrUnauthorized, "tenant": protocol.ErrForbidden, "early": protocol.ErrUnavailable}
	h := handler(Config{
		Gatherer: reg, Register: reg, HideNames: func() bool { return hide },
		Authorize: func(_ context.Context, _, token string, _ protocol.Role) error { return answers[token] },
	})
	scrape := func(token string, status int) string {
		r, w := httptest.NewRequest(http.MethodGet, "/metrics", nil), httptest.NewRecorder()
		if token != "" {
			r.Header.Set("Authorization", "Bearer "+token)
		}
		h.ServeHTTP(w, r)
		require.Equal(t, status, w.Code, token)
		return w.Body.String()
	}
	for _, token := range []string{"", "early"} {
		body := scrape(token, http.StatusOK)
		require.NotContains(t, body, "secret")
		require.Contains(t, body, `lag{peer="2"} 3`)
		require.Contains(t, body, oldestUnacknowledged+" 901\n")
	}
	require.Contains(t, scrape("observer", http.StatusOK), `topic="secret.a"`)
	scrape("wrong", http.StatusUnauthorized)
	scrape("tenant", http.StatusForbidden)

	hide = false
	for _, token := range []string{"", "wrong"} {
		require.Contains(t, scrape(token, http.StatusOK), `account="secret.admin"`)
	}
}

func TestAProxysPasswordGetsThePublicMetrics(t *testing.T) {
	scrape := func(login bool, password string, status int) string {
		reg := prometheus.NewRegistry()
		promauto.With(reg).NewGauge(prometheus.GaugeOpts{Name: "lag", ConstLabels: prometheus.Labels{"topic": "secret"}})
		promauto.With(reg).NewGauge(prometheus.GaugeOpts{Name: "public"})
		answers := map[string]error{"proxy": protocol.ErrUnauthorized}
		r, w := httptest.NewRequest(http.MethodGet, "/metrics", nil), httptest.NewRecorder()
		r.SetBasicAuth("prometheus", password)
		handler(Config{
			Gatherer: reg, Register: reg, Login: login, HideNames: func() bool { return true },
			Authorize: func(_ context.Context, _, token string, _ protocol.Role) error {
				_, password := protocol.SplitLoginToken(token)
				return answers[password]
			},
		}).ServeHTTP(w, r)
		require.Equal(t, status, w.Code)
		return w.Body.String()
	}
	body := scrape(false, "proxy", http.StatusOK)
	require.Contains(t, body, "public 0")
	require.NotContains(t, body, "secret")
	require.Contains(t, scrape(false, "observer", http.StatusOK), "secret")
	scrape(true, "proxy", http.StatusUnauthorized)
}

func TestRefusalsNameTheClientBehindATrustedProxy(t *testing.T) {
	for block, want := range map[string]string{"192.0.2.0/24": "198.51.100.7", "10.0.0.0/8": "192.0.2.1"} {
		for _, path := range []string{"/metrics", "/debug/pprof/"} {
			var audited string
			r, w := httptest.NewRequest(http.MethodGet, path, nil), httptest.NewRecorder()
			r.Header.Set("X-Forwarded-For", "203.0.113.66, 198.51.100.7")
			handler(Config{
				Login: true, Profiles: true, TrustedProxies: []netip.Prefix{netip.MustParsePrefix(block)},
				Authorize: func(_ context.Context, remote, _ string, _ protocol.Role) error {
					audited = remote
					return protocol.ErrUnauthorized
				},
			}).ServeHTTP(w, r)
			require.Equal(t, http.StatusUnauthorized, w.Code)
			require.Equal(t, want, audited, path)
		}
	}
}
