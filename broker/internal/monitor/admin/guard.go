package admin

import (
	"errors"
	"net"
	"net/http"
	"strings"

	"github.com/trunkline/trunkline/internal/forwarded"
	"github.com/trunkline/trunkline/internal/httpbudget"
	"github.com/trunkline/trunkline/protocol"
)

// profile guards a page of profiles, which show memory: programs on this machine get it, and others only if they may administer the cluster
// and the configuration lets them. A proxy that adds no header looks like such a program, so with access control on all must show a token.
func (cfg *Config) profile(serve http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		near := direct(r)
		switch {
		case !near && !cfg.Profiles:
			http.Error(w, "profiles are served to programs on this machine, and not through a proxy; admin_profiles changes that", http.StatusForbidden)
		case near && !cfg.Login && (cfg.Governed == nil || !cfg.Governed()) || cfg.may(w, r, protocol.RoleAdminister):
			serve(w, r)
		}
	})
}

// checkingClients applies CheckClient.
func (cfg *Config) checkingClients(next http.Handler) http.Handler {
	if cfg.CheckClient == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := cfg.CheckClient(r); err != nil {
			w.Header().Set("Connection", "close")
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// may reports whether who sends a request has a role, and refuses the request if not.
func (cfg *Config) may(w http.ResponseWriter, r *http.Request, role protocol.Role) bool {
	err := cfg.authorize(r, role)
	if err != nil {
		refuse(w, err)
	}
	return err == nil
}

// authorize returns nil if the token of a request has a role.
func (cfg *Config) authorize(r *http.Request, role protocol.Role) error {
	token, bearer := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !bearer {
		user, password, _ := r.BasicAuth()
		token = protocol.LoginToken(user, strings.TrimRight(password, "\r\n"))
	}
	remote := r.RemoteAddr
	if len(cfg.TrustedProxies) > 0 {
		remote = forwarded.ClientAddr(r, cfg.TrustedProxies)
	}
	token = strings.TrimSpace(token)
	if err := httpbudget.ThrottleLogin(r, token); err != nil {
		return err
	}
	if err := httpbudget.CheckLogin(r, token); err != nil {
		return err
	}
	httpbudget.Claim(r.Context(), token)
	return cfg.Authorize(r.Context(), remote, token, role)
}

// refuse answers a request with an error of authorize.
func refuse(w http.ResponseWriter, err error) {
	status := http.StatusForbidden
	switch {
	case errors.Is(err, protocol.ErrUnavailable):
		status = http.StatusServiceUnavailable
	case errors.Is(err, protocol.ErrUnauthorized):
		status = http.StatusUnauthorized
		w.Header().Set("WWW-Authenticate", `Basic realm="Trunkline", charset="UTF-8"`)
	}
	http.Error(w, err.Error(), status)
}

// direct reports whether a request comes from a program on this machine, and not through a proxy that others reach.
func direct(r *http.Request) bool {
	for name := range r.Header {
		if name == "Forwarded" || name == "Via" || name == "X-Real-Ip" || strings.HasPrefix(name, "X-Forwarded-") {
			return false
		}
	}
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	ip := net.ParseIP(host)
	return err == nil && ip != nil && ip.IsLoopback()
}
