// Package admin serves a broker's HTTP endpoints for operators:
//
//	/livez             200 if every part of the broker answers within aliveLimit. Otherwise 503 with the part that does
//	                   not, in which case only a restart helps.
//	/readyz            200 if the broker serves, with a line per damaged segment. Otherwise 503 with the reason.
//	/readyz?synced     200 if the broker serves and its replicas have caught up once since it started, unless
//	                   their partitions are offline.
//	/readyz?caught-up  200 if the broker serves and every local replica has all that was committed before the request,
//	                   so that another broker may be restarted. It asks the leaders, for up to caughtUpLimit. Plain
//	                   /readyz does not, because it steers clients, and a broker that lags on a few partitions still
//	                   serves the others.
//	/metrics           Prometheus metrics. Series that name topics, subscriptions or accounts may require a login.
//	/debug/pprof       Profiles, by default only for local callers, and with access control only for administrators.
//	/debug/failpoints  Exists only in builds with the tag faults (see package failpoint).
//
// All other paths go to the console, if there is one. The package only reads state, through the functions in [Config].
// Read, write and header limits bound each request, and nothing is queued.
package admin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/httpbudget"
	"github.com/trunkline/trunkline/protocol"
)

// Config says what to serve.
type Config struct {
	TLS      *tls.Config                 // nil: plain HTTP
	Console  http.Handler                // what is served where nothing else is; may be nil
	Alive    func(context.Context) error // nil when alive, otherwise what is not; ends with the context
	Ready    func() error                // nil when ready, otherwise the reason; must not block
	Damage   func() []error              // what is damaged and not repaired; must not block; nil: nothing ever is
	CaughtUp func(context.Context) error // nil when every replica here has everything, otherwise the reason; ends with the context
	Synced   func(context.Context) error // like CaughtUp for online partitions until its first success, and then like Ready
	Gatherer prometheus.Gatherer         // metrics
	Register prometheus.Registerer       // where the handler counts its own errors; may be nil
	Log      *slog.Logger
	Budgets  httpbudget.Budgets

	// Page, if set, returns the plain text for the root path. It is told whether the reader may observe the cluster.
	Page func(trusted bool) string

	// CheckClient, if set, may refuse each request, because a connection can outlive the trust in its certificate.
	CheckClient func(*http.Request) error

	// Login says that metrics and profiles are for those alone whom Authorize lets observe and administer; Profiles that other machines
	// get profiles, too. Authorize returns nil if the holder of a token, "" for none, has a role.
	Login, Profiles bool
	Authorize       func(ctx context.Context, remote, token string, role protocol.Role) error
	// TrustedProxies are the peers whose X-Forwarded-For header gives the remote address for Authorize.
	TrustedProxies []netip.Prefix
	// PlaintextRefusal, if set, is the answer to requests that need or carry a login, unless forwarded.IsProtected.
	PlaintextRefusal string
	// LocalMetrics says that while access control is off, metrics need a login unless forwarded.IsLocal.
	LocalMetrics bool
	// Governed reports whether access control is on; nil: it never is.
	Governed func() bool
	// HideNames reports whether metrics that name topics, subscriptions or accounts need the role observe even without Login; nil: never.
	HideNames func() bool
}

// Bounds of the answers that wait for others.
const (
	aliveLimit    = 3 * time.Second // /livez
	caughtUpLimit = 5 * time.Second // /readyz?caught-up
)

// alive answers a request to /livez.
func (cfg *Config) alive(r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), aliveLimit)
	defer cancel()
	return cfg.Alive(ctx)
}

// ready answers a request to /readyz.
func (cfg *Config) ready(r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), caughtUpLimit)
	defer cancel()
	switch query := r.URL.Query(); {
	case query.Has("caught-up"):
		return cfg.CaughtUp(ctx)
	case query.Has("synced"):
		return cfg.Synced(ctx)
	}
	return cfg.Ready()
}

func (cfg *Config) page(w http.ResponseWriter, r *http.Request) {
	if login := cfg.Login || r.Header.Get("Authorization") != ""; !login || cfg.may(w, r, protocol.RoleObserve) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = w.Write([]byte(cfg.Page(login)))
	}
}

// Server is a running admin server.
type Server struct {
	http *http.Server
	addr string
	done chan struct{}
}

// Start serves on a listener until Close, which closes it.
func Start(ln net.Listener, cfg Config) *Server {
	ln = cfg.Budgets.Listener(ln)
	if cfg.TLS != nil {
		ln = tls.NewListener(ln, cfg.TLS)
	}
	s := &Server{
		addr: ln.Addr().String(),
		done: make(chan struct{}),
		http: &http.Server{
			Handler: handler(cfg), ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 30 * time.Second, ErrorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
			IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10, ConnContext: httpbudget.ConnContext,
			HTTP2: &http.HTTP2Config{MaxConcurrentStreams: 100, MaxReadFrameSize: 16 << 10, MaxReceiveBufferPerStream: 128 << 10},
		},
	}
	go func() {
		defer close(s.done)
		if err := s.http.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			cfg.Log.Error("admin server stopped", "error", err)
		}
	}()
	return s
}

func handler(cfg Config) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, r *http.Request) {
		if err := cfg.alive(r); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write([]byte("ok\n"))
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if err := cfg.ready(r); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write([]byte("ok\n"))
		if cfg.Damage == nil {
			return
		}
		for _, err := range cfg.Damage() {
			_, _ = fmt.Fprintln(w, "damaged:", err)
		}
	})
	mux.Handle("GET /metrics", cfg.protectingLogins(cfg.metrics(), cfg.Login))
	mux.Handle("/debug/pprof/", cfg.profile(pprof.Index))
	mux.Handle("/debug/pprof/profile", cfg.profile(pprof.Profile))
	mux.Handle("/debug/pprof/trace", cfg.profile(pprof.Trace))
	mux.Handle("/debug/pprof/symbol", cfg.profile(pprof.Symbol))
	if cfg.Page != nil {
		mux.Handle("GET /{$}", cfg.protectingLogins(http.HandlerFunc(cfg.page), cfg.Login))
	}
	if cfg.Console != nil {
		mux.Handle("/", cfg.protectingLogins(cfg.Console, true))
	}
	if failpoint.Enabled {
		mux.Handle("/debug/failpoints", failpoint.Handler())
	}
	return cfg.checkingClients(mux)
}

// Addr returns the bound address.
func (s *Server) Addr() string { return s.addr }

// Close stops the server; requests under way have a second to end. Idempotent.
func (s *Server) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	err := s.http.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = s.http.Close()
	}
	<-s.done
	return err
}

// Abort closes the port and all connections without waiting for requests. Close must still be called.
func (s *Server) Abort() { _ = s.http.Close() }
