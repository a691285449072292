// Package oidc checks tokens of a company's identity provider (OpenID Connect).
//
// It owns the provider's keys: they are fetched when the first token comes, kept, and fetched again when a token was signed by one that is not
// known, and at each Refresh. Whose a token is, and what that one may do, is package access's affair.
//
// Bounds: one look-up of keys a second after the first few, whatever tokens strangers send; fetchLimit for each. While the provider cannot be
// reached, tokens that were signed by keys that are known are good.
package oidc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/internal/textfile"
	"github.com/trunkline/trunkline/protocol"
)

const (
	fetchLimit = 5 * time.Second
	fetchBurst = 10
	// askAgain is how long a provider that did not answer is left alone.
	askAgain = time.Second
	// maxClaims bounds what is taken of one token.
	maxClaims = 1000
)

// Config says whose tokens are good.
type Config struct {
	Issuer   string // URL of the provider, as its tokens say
	Audience string // whom the tokens must be for
	CA       string // PEM file of the CA of the provider's certificate; "": those of the system
	Now      func() time.Time
	// OnWithdrawn is called when the provider does not list a key any more; nil: nobody is.
	OnWithdrawn func()
}

// Verifier checks tokens. It may be used from any goroutine.
type Verifier struct {
	cfg    Config
	client *http.Client
	checks *oidc.Config
	keys   atomic.Pointer[keySet] // nil until the provider has said where they are

	mu     sync.Mutex // held while the provider is asked for the first time
	failed error      // of the last attempt
	tried  time.Time
}

// New returns a verifier, which asks the provider for nothing yet.
func New(cfg Config) (*Verifier, error) {
	u, err := url.Parse(cfg.Issuer)
	if err != nil || u.Host == "" || u.Scheme != "https" && (u.Scheme != "http" || u.Hostname() != "127.0.0.1" && u.Hostname() != "localhost") {
		return nil, fmt.Errorf("%q is not the https URL of an identity provider", cfg.Issuer)
	}
	if cfg.Audience == "" {
		return nil, errors.New("an audience is required: without one, tokens for any other service would be accepted")
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12}, IdleConnTimeout: time.Minute}
	if cfg.CA != "" {
		pem, err := textfile.Read(cfg.CA)
		if err != nil {
			return nil, err
		}
		pool := x509.NewCertPool()
		if !pool.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s holds no certificate", cfg.CA)
		}
		transport.TLSClientConfig.RootCAs = pool
	}
	client := &http.Client{Transport: &sparing{transport, rate.NewLimiter(1, fetchBurst)}, Timeout: fetchLimit}
	if cfg.OnWithdrawn == nil {
		cfg.OnWithdrawn = func() {}
	}
	checks := &oidc.Config{ClientID: cfg.Audience, Now: cfg.Now}
	for _, a := range algorithms {
		checks.SupportedSigningAlgs = append(checks.SupportedSigningAlgs, string(a))
	}
	return &Verifier{cfg: cfg, client: client, checks: checks}, nil
}

// sparing keeps strangers with made-up tokens from having the provider asked again and again.
type sparing struct {
	next http.RoundTripper
	rate *rate.Limiter
}

func (s *sparing) RoundTrip(r *http.Request) (*http.Response, error) {
	if !s.rate.Allow() {
		return nil, errors.New("requests to the provider are rate limited")
	}
	return s.next.RoundTrip(r)
}

// Verify returns what a token says of its bearer, as NAME=VALUE, when it ends, and which key has signed it. If the provider must be asked and
// does not answer, which is no fault of the token, the error is CodeUnavailable.
func (v *Verifier) Verify(ctx context.Context, token string) (claims []string, ends time.Time, key string, err error) {
	keys, err := v.ready()
	if err != nil {
		return nil, time.Time{}, "", err
	}
	signed := &signature{keys: keys}
	t, err := oidc.NewVerifier(v.cfg.Issuer, signed, v.checks).Verify(ctx, token)
	if signed.away != nil {
		err = v.unavailable(signed.away)
	}
	if err != nil {
		return nil, time.Time{}, "", err
	}
	var all map[string]any
	if err := t.Claims(&all); err != nil {
		return nil, time.Time{}, "", err
	}
	return textual(all), t.Expiry, signed.by, nil
}

// Trusts reports whether the provider still lists a key that Verify has returned.
func (v *Verifier) Trusts(key string) bool {
	_, listed := v.keys.Load().current()[key]
	return listed
}

// Refresh fetches the keys again, once they were needed: without it a stolen key would count for as long as no token of another one comes.
func (v *Verifier) Refresh(ctx context.Context) error {
	if keys := v.keys.Load(); keys != nil {
		return keys.refresh(ctx)
	}
	return nil
}

func (v *Verifier) unavailable(why error) error {
	return protocol.Errorf(protocol.CodeUnavailable, "ask the identity provider %s: %v", v.cfg.Issuer, why)
}

// ready asks the provider where its keys are, until it has answered once.
func (v *Verifier) ready() (*keySet, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if keys := v.keys.Load(); keys != nil {
		return keys, nil
	}
	if v.failed != nil && time.Since(v.tried) < askAgain { // for all who waited here
		return nil, v.failed
	}
	var where struct {
		Keys string `json:"jwks_uri"`
	}
	p, err := oidc.NewProvider(oidc.ClientContext(context.Background(), v.client), v.cfg.Issuer)
	if err == nil {
		err = p.Claims(&where)
	}
	if v.tried = time.Now(); err != nil {
		v.failed = v.unavailable(err)
		return nil, v.failed
	}
	keys := &keySet{url: where.Keys, client: v.client, withdrawn: v.cfg.OnWithdrawn}
	v.keys.Store(keys)
	return keys, nil
}

// textual returns the claims that are text, or lists of text, in order, the subject first.
func textual(all map[string]any) []string {
	var out []string
	for name, value := range all {
		switch value := value.(type) {
		case string:
			out = append(out, name+"="+value)
		case []any:
			for _, one := range value {
				if s, ok := one.(string); ok {
					out = append(out, name+"="+s)
				}
			}
		}
	}
	slices.SortFunc(out, func(a, b string) int {
		if subject := isSubject(b) - isSubject(a); subject != 0 {
			return subject
		}
		return strings.Compare(a, b)
	})
	return out[:min(len(out), maxClaims)]
}

func isSubject(claim string) int {
	if strings.HasPrefix(claim, "sub=") {
		return 1
	}
	return 0
}
