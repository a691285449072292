package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// maxSessions bounds those who are logged in; see makeRoom.
	maxSessions = 1000
	// sessionLimit ends a session in any case, sessionIdle one that is not used.
	sessionLimit = 12 * time.Hour
	sessionIdle  = time.Hour
)

// session is a login. The browser has a secret that stands for the token, and never the token.
type session struct {
	token string
	since time.Time
	used  time.Time
}

type sessions struct {
	mu  sync.Mutex
	all map[proof]*session
}

// begin returns the secret of a new session.
func (s *sessions) begin(token string) string {
	var raw [32]byte
	_, _ = rand.Read(raw[:]) // never fails: crypto/rand
	secret := base64.RawURLEncoding.EncodeToString(raw[:])
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.all) >= maxSessions {
		s.makeRoom()
	}
	now := time.Now()
	s.all[sha256.Sum256([]byte(secret))] = &session{token, now, now}
	return secret
}

// makeRoom ends the session that was idle for longest among those of the token that has the most: who logs in again and again does not
// log the others out. The caller holds mu.
func (s *sessions) makeRoom() {
	held := map[string]int{}
	for _, o := range s.all {
		held[o.token]++
	}
	var last proof
	for key, o := range s.all {
		if l := s.all[last]; l == nil || cmp.Or(cmp.Compare(held[o.token], held[l.token]), l.used.Compare(o.used)) > 0 {
			last = key
		}
	}
	delete(s.all, last)
}

// token returns what a session's secret stands for.
func (s *sessions) token(secret string) (string, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := proof(sha256.Sum256([]byte(secret)))
	found := s.all[key]
	if found == nil {
		return "", false
	}
	if time.Since(found.since) > sessionLimit || time.Since(found.used) > sessionIdle {
		delete(s.all, key)
		return "", false
	}
	found.used = time.Now()
	return found.token, true
}

func (s *sessions) end(secret string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.all, sha256.Sum256([]byte(secret)))
}

// outsider is why somebody is not let in.
type outsider struct {
	status int
	code   string
	text   string
}

func (o *outsider) Error() string { return o.text }

var (
	errLogin   = &outsider{http.StatusUnauthorized, protocol.CodeUnauthorized.String(), "log in with a token of this cluster"}
	errForeign = &outsider{http.StatusForbidden, "forbidden", "a change needs the header " + headerOfChanges + ", or Authorization without a session"}
	errOpen    = &outsider{http.StatusForbidden, "open_cluster", "This cluster does not authenticate clients, so anyone who can reach this page would " +
		"have full access. The console stays closed to other machines until access control is on: run `trunkline access on` on a broker's machine, with " +
		"--context set to the context.json in its data directory. Until then, log in with the operator-token that is in the same directory, or run " +
		"`trunkline console` on your own machine."}
)

// admit finds out who sends a request and returns their seat, which the caller must leave.
func (c *Console) admit(r *http.Request) (*seat, error) {
	token, bearer := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	cookie, err := r.Cookie(cookieName(r))
	if err == nil {
		// A session comes first: a sign-on proxy adds an Authorization header of its own to every request.
		if own, ok := c.sessions.token(cookie.Value); ok || !bearer {
			token, bearer = own, false
		}
	}
	if !bearer && changes(r) && r.Header.Get(headerOfChanges) == "" {
		return nil, errForeign
	}
	if bearer || err != nil {
		return c.seat(r, strings.TrimSpace(token))
	}
	s, err := c.seat(r, token)
	if isUnauthorized(err) {
		c.sessions.end(cookie.Value) // or a page that stays open would have the brokers refuse its token again and again
	}
	return s, err
}

// seat lets the holder of a token in, or somebody without one where nobody is asked.
func (c *Console) seat(r *http.Request, token string) (*seat, error) {
	s, err := c.seats.enter(r.Context(), token)
	if err != nil {
		return nil, loginOr(err, token)
	}
	who, err := s.who(r.Context())
	switch {
	case err != nil:
		if isUnauthorized(err) {
			c.seats.forget(s)
		}
		err = loginOr(err, token)
	case token != "" && (named(who) || c.cfg.Trusted), c.cfg.Local && direct(r) && !who.On:
		return s, nil
	case who.On:
		err = errLogin
	default:
		err = errOpen
	}
	if errors.Is(err, errOpen) && token != "" {
		c.seats.forget(s) // such a cluster takes any token, and each would keep a seat
	}
	c.seats.leave(s)
	return nil, err
}

// loginOr asks whoever has shown no token for one, instead of saying that there is none.
func loginOr(err error, token string) error {
	if token == "" && isUnauthorized(err) {
		return errLogin
	}
	return err
}

// anybody is the identity of who has shown nothing while nothing is asked for; of a cluster whose release has no identities it is "".
const anybody = "$anybody"

// named reports whether the cluster knows who somebody is.
func named(who client.AccessAnswer) bool { return who.Identity != anybody && who.Identity != "" }

// direct reports whether a request comes from a program on this machine, not through a proxy, and is meant for this machine: the name of
// another site may have been pointed here.
func direct(r *http.Request) bool {
	for _, h := range []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip", "Via"} {
		if r.Header.Get(h) != "" {
			return false
		}
	}
	return loopback(r.RemoteAddr) && loopback(r.Host)
}

func loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = strings.Trim(addr, "[]")
	}
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

func isUnauthorized(err error) bool { return errors.Is(err, client.ErrUnauthorized) }

// identity is what the pages know of who looks at them.
type identity struct {
	Identity      string `json:"identity"`       // "" if nobody was asked
	AccessControl bool   `json:"access_control"` // it is on
	Administers   bool   `json:"administers"`    // may do everything
	Observes      bool   `json:"observes"`       // may see brokers and clients
	Alarms        bool   `json:"alarms"`         // are on, and it may see them
	Guest         bool   `json:"guest"`          // was let in without a token
}

// whoAmI also says what somebody may see, so that pages do not ask for the rest: each refusal is counted and audited.
func (c *Console) whoAmI(ctx context.Context, s *seat, _ *http.Request) (any, error) {
	who, err := s.who(ctx)
	if err != nil {
		return nil, err
	}
	id := identity{AccessControl: who.On, Administers: who.Allowed || !who.On, Guest: s.proof == sha256.Sum256(nil)}
	if named(who) && !id.Guest {
		id.Identity = who.Identity
	}
	may := func(rule client.Rule) bool {
		if id.Administers || err != nil {
			return id.Administers
		}
		var a *client.AccessAnswer
		a, err = s.client.Admin().ExplainAccess(ctx, "", rule)
		return err == nil && a.Allowed
	}
	id.Observes = may(client.Rule{Role: protocol.RoleObserve})
	id.Alarms = c.cfg.AlarmsTopic != "" && may(client.Rule{Role: protocol.RoleConsume, Topics: c.cfg.AlarmsTopic})
	return id, err
}

func (c *Console) login(w http.ResponseWriter, r *http.Request) {
	var form struct {
		Token string `json:"token"`
	}
	if r.Header.Get(headerOfChanges) == "" {
		refuse(w, errForeign)
		return
	}
	r.Body = http.MaxBytesReader(w, r.Body, 64<<10)
	if err := read(r, &form); err != nil {
		refuse(w, err)
		return
	}
	form.Token = strings.TrimSpace(form.Token)
	if form.Token == "" {
		refuse(w, badRequestf("the token is empty"))
		return
	}
	s, err := c.seat(r, form.Token)
	if err == nil || isUnauthorized(err) {
		c.audit(r, s, err)
	}
	if isUnauthorized(err) {
		err = &outsider{http.StatusUnauthorized, protocol.CodeUnauthorized.String(), "this token is unknown to the cluster, expired or revoked"}
	}
	if err != nil {
		refuse(w, err)
		return
	}
	defer c.seats.leave(s)
	http.SetCookie(w, cookie(r, c.sessions.begin(form.Token), int(sessionLimit.Seconds())))
	answer(w, http.StatusOK, struct{}{})
}

func (c *Console) logout(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get(headerOfChanges) == "" {
		refuse(w, errForeign)
		return
	}
	if old, err := r.Cookie(cookieName(r)); err == nil {
		c.sessions.end(old.Value)
	}
	http.SetCookie(w, cookie(r, "", -1))
	answer(w, http.StatusOK, struct{}{})
}

// cookieName has the port in it: browsers give a cookie to all ports of a host, and several brokers may share one.
func cookieName(r *http.Request) string {
	if _, port, err := net.SplitHostPort(r.Host); err == nil {
		return "trunkline-console-" + port
	}
	return "trunkline-console"
}

func cookie(r *http.Request, secret string, maxAge int) *http.Cookie {
	return &http.Cookie{
		Name: cookieName(r), Value: secret, Path: "/", MaxAge: maxAge, HttpOnly: true, SameSite: http.SameSiteStrictMode,
		Secure: r.TLS != nil || r.Header.Get("X-Forwarded-Proto") == "https",
	}
}
