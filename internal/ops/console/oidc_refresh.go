package console

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"time"

	"golang.org/x/oauth2"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// grantPrefix tells a stored grant from a stored token.
	grantPrefix = "\x00"
	// maxGrantBytes is what a SessionStore takes.
	maxGrantBytes = 64 << 10
	// assumedLifetime applies to a token of which the provider does not state one.
	assumedLifetime = time.Minute
	// expiryMargin allows for the provider's rounding to seconds, and for the time that its response took.
	expiryMargin = 2 * time.Second
	// refreshRetry is the pause after a refresh has failed.
	refreshRetry = 5 * time.Second
)

// grant is what a session holds after a login at the provider.
type grant struct {
	Token   string    `json:"token"`
	Refresh string    `json:"refresh"` // empty if the provider has issued none
	Renew   time.Time `json:"renew"`   // when three quarters of the token's lifetime are over
	Expires time.Time `json:"expires"`
}

func (g grant) encode() string {
	text, _ := json.Marshal(g) // newGrant has bounded the times
	return grantPrefix + string(text)
}

// decodeGrant returns a grant without a refresh token for a session that began with a token.
func decodeGrant(stored string) (g grant) {
	if text, ok := strings.CutPrefix(stored, grantPrefix); !ok || json.Unmarshal([]byte(text), &g) != nil {
		return grant{Token: stored}
	}
	return g
}

func (c *Console) newGrant(ctx context.Context, token *oauth2.Token) (grant, error) {
	g := grant{Token: token.AccessToken, Refresh: token.RefreshToken, Expires: token.Expiry}
	if p := c.cfg.Provider; p.Audience == p.ClientID {
		raw, id, err := c.verifyIDToken(ctx, token)
		if err != nil {
			return g, err
		}
		g.Token, g.Expires = raw, id.Expiry
	}
	now := c.now()
	if g.Expires.IsZero() {
		g.Expires = now.Add(assumedLifetime)
	} else if g.Expires.Sub(now) > sessionLifetime {
		g.Expires = now.Add(sessionLifetime)
	}
	g.Expires = g.Expires.Add(-min(expiryMargin, g.Expires.Sub(now)/4))
	if g.Renew = now.Add(g.Expires.Sub(now) * 3 / 4); len(g.encode()) > maxGrantBytes {
		return g, errors.New("the provider's tokens are larger than 64 KiB")
	}
	return g, nil
}

// refreshes holds the latest attempt to refresh each session. Concurrent requests share it, because a provider may accept
// a refresh token only once. It also keeps a session alive on this console while the store cannot be written.
type refreshes struct {
	// stagger delays this console by up to half of the time that is left, so that those behind one load
	// balancer rarely refresh at the same moment.
	stagger float64

	mu  sync.Mutex
	all map[secretHash]*refresh
}

type refresh struct {
	done  chan struct{} // closed when the other fields are set
	grant grant         // the previous one after an error
	err   error
	retry time.Time
}

// currentGrant returns the grant of a session, which it refreshes when that is due.
func (c *Console) currentGrant(ctx context.Context, secret, stored string) (grant, error) {
	g := decodeGrant(stored)
	if g.Refresh == "" || c.now().Before(g.Renew.Add(time.Duration(float64(g.Expires.Sub(g.Renew))*c.refreshes.stagger))) {
		return g, nil
	}
	r, g := c.joinRefresh(secret, g)
	if c.now().Add(callTimeout).Before(g.Expires) { // a slow provider must not hold up the pages
		return g, nil
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		return g, ctx.Err()
	}
	if c.now().Before(r.grant.Expires) {
		return r.grant, nil
	}
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](r.err); ok && refusal.ErrorCode == "invalid_grant" {
		// The session is not ended, because another console may have been faster and be storing the new token.
		return g, errLogin
	}
	return g, &httpError{http.StatusUnauthorized, protocol.CodeUnavailable.String(), fmt.Sprintf("the login could not be renewed: %.300v", r.err)}
}

// joinRefresh returns the session's latest attempt, which it starts if necessary, and the newest grant that is known.
func (c *Console) joinRefresh(secret string, g grant) (*refresh, grant) {
	c.refreshes.mu.Lock()
	defer c.refreshes.mu.Unlock()
	id, now := sha256.Sum256([]byte(secret)), c.now()
	if last := c.refreshes.all[id]; last != nil {
		if !wait.IsClosed(last.done) {
			return last, g
		}
		if !last.grant.Expires.Before(g.Expires) {
			if g = last.grant; now.Before(last.retry) {
				return last, g
			}
		}
	}
	maps.DeleteFunc(c.refreshes.all, func(_ secretHash, r *refresh) bool {
		return wait.IsClosed(r.done) && now.Sub(r.retry) > sessionIdleTimeout
	})
	r := &refresh{done: make(chan struct{})}
	c.refreshes.all[id] = r
	go func() {
		defer close(r.done)
		r.grant, r.err = c.refreshGrant(secret, g)
		if r.retry = r.grant.Renew; r.err != nil {
			r.grant, r.retry = g, c.now().Add(refreshRetry)
		}
	}()
	return r, g
}

func (c *Console) refreshGrant(secret string, old grant) (grant, error) {
	ctx, cancel := context.WithTimeout(context.Background(), providerTimeout)
	defer cancel()
	ctx, config, err := c.oauthConfig(ctx)
	if err != nil {
		return old, err
	}
	token, err := config.TokenSource(ctx, &oauth2.Token{RefreshToken: old.Refresh}).Token()
	if err != nil {
		return old, err
	}
	g, err := c.newGrant(ctx, token)
	if err == nil {
		_ = c.sessions.update(ctx, secret, g.encode()) // see refreshes
	}
	return g, err
}
