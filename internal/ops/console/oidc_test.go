package console

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/stretchr/testify/require"
	"golang.org/x/oauth2"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// fakeProvider checks PKCE, and accepts each refresh token once. `make keycloak` tests a real provider.
type fakeProvider struct {
	*httptest.Server
	key jose.JSONWebKey

	mu      sync.Mutex
	login   url.Values // of the latest authorisation request
	refresh string
	issued  int
}

func newFakeProvider(t *testing.T) *fakeProvider {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	p := &fakeProvider{key: jose.JSONWebKey{KeyID: "k", Key: key, Algorithm: "ES256", Use: "sig"}}
	p.Server = httptest.NewServer(p)
	t.Cleanup(p.Close)
	return p
}

func (p *fakeProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case r.URL.Path == "/keys":
		writeJSON(w, 200, jose.JSONWebKeySet{Keys: []jose.JSONWebKey{p.key.Public()}})
	case r.URL.Path != "/token":
		writeJSON(w, 200, map[string]any{
			"issuer": p.URL, "jwks_uri": p.URL + "/keys", "authorization_endpoint": p.URL + "/login", "token_endpoint": p.URL + "/token",
			"id_token_signing_alg_values_supported": []string{"ES256"},
		})
	case oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) == p.login.Get("code_challenge"), p.refresh != "" && r.FormValue("refresh_token") == p.refresh:
		p.issued++
		p.refresh = rand.Text()
		sign := func(audience string) string {
			signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: p.key}, nil)
			claims := map[string]any{"iss": p.URL, "aud": audience, "sub": "noc", "nonce": p.login.Get("nonce"), "exp": time.Now().Unix() + int64(3600*p.issued)}
			token, _ := jwt.Signed(signer).Claims(claims).Serialize() //nolint:misspell // the library's name
			return token
		}
		writeJSON(w, 200, map[string]any{"access_token": sign("trunkline"), "id_token": sign("console"), "refresh_token": p.refresh, "expires_in": 3600 * p.issued})
	default:
		writeJSON(w, 400, map[string]string{"error": "invalid_grant"})
	}
}

// logIn goes through the redirects, and returns a user with the first cookie of the last one, and its target.
func (p *fakeProvider) logIn(v *realCluster, change func(request url.Values)) (testUser, string) {
	follow := func(path string, cookie *http.Cookie) *http.Response {
		r, w := httptest.NewRequestWithContext(v.t.Context(), "GET", "http://127.0.0.1:7402"+path, nil), httptest.NewRecorder()
		r.AddCookie(cookie)
		v.c.ServeHTTP(w, r)
		require.Equal(v.t, http.StatusSeeOther, w.Code)
		return w.Result()
	}
	started := follow("/login/start?next=/topics/calls", &http.Cookie{Name: "other"})
	target, err := started.Location()
	require.NoError(v.t, err)
	request := target.Query()
	change(request)
	p.mu.Lock()
	p.login, p.issued = request, 0
	p.mu.Unlock()
	finished := follow(callbackPath+"?code=c&state="+request.Get("state"), started.Cookies()[0])
	cookie := finished.Cookies()[0]
	return testUser{v.t, v.c, http.Header{"Cookie": {cookie.Name + "=" + cookie.Value}, csrfHeader: {"1"}}}, finished.Header.Get("Location")
}

func TestLoginAtTheProvider(t *testing.T) {
	for _, audience := range []string{"trunkline", "console"} {
		t.Run(audience, func(t *testing.T) {
			p := newFakeProvider(t)
			v := openReal(t, &Provider{
				Issuer: p.URL, ClientID: "console", Audience: audience,
				Secret: func() (string, error) { return "", nil }, Client: func() (*http.Client, error) { return p.Client(), nil },
			})
			for forged, want := range map[string]string{"state": "try again", "nonce": "another login", "code_challenge": "invalid_grant", "nothing": "sub%3Dnoc"} {
				user, _ := p.logIn(v, func(request url.Values) { request.Set(forged, "x") })
				require.Contains(t, strings.ReplaceAll(user.header.Get("Cookie"), "+", " "), want)
				require.Equal(t, 401, user.ask("GET", "/api/v1/topics", "", nil))
			}
			_, err := v.client.Admin().ChangeIdentity(t.Context(), "noc", client.IdentityChange{
				Create: true, Add: []client.Credential{{Name: "sso", Proof: protocol.ProofClaim, Match: "sub=noc"}},
			})
			require.NoError(t, err)
			user, next := p.logIn(v, func(url.Values) {})
			require.Equal(t, "/topics/calls", next)

			// Each later visit is at another console, which finds the latest refresh token in the store.
			visit := func(after time.Duration) (status int) {
				user.c = New(v.c.cfg)
				defer user.c.Close()
				user.c.now = func() time.Time { return time.Now().Add(after) }
				return user.ask("GET", "/api/v1/topics", "", nil)
			}
			require.Equal(t, []int{200, 200, 200, 200}, []int{visit(0), visit(61 * time.Minute), visit(62 * time.Minute), visit(121 * time.Minute)})
			p.mu.Lock()
			require.Equal(t, 3, p.issued)
			p.refresh = "" // the provider ends its session
			p.mu.Unlock()
			require.Equal(t, 401, visit(4*time.Hour))
		})
	}
}

func TestLoginReturnsOnlyToTheConsole(t *testing.T) {
	for _, path := range []string{"", "//example.com", `/\example.com`, "https://example.com", "/\t/example.com", "/./\\example.com"} {
		require.Equal(t, "/", localPath(path), path)
	}
	require.Equal(t, "/subscriptions/calls.eu?name=a+b&group=true", localPath("/subscriptions/calls.eu?name=a+b&group=true"))
}
