package console

import (
	"cmp"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"sync"
	"time"
)

const (
	// maxSessions bounds the sessions in memory; see evictOne.
	maxSessions = 1000
	// sessionLifetime is the maximum age of a session, and sessionIdleTimeout ends one that is not used.
	sessionLifetime    = 12 * time.Hour
	sessionIdleTimeout = time.Hour
	// storeTimeout bounds the wait for the SessionStore. It outlasts an election, and keeps the console usable without a quorum.
	storeTimeout = 3 * time.Second
)

// SessionStore shares sessions between the consoles of a cluster. It gets the hash of a session's secret and the token encrypted under
// that secret, so its content is useless without the browser's cookie. *broker.Broker implements it.
type SessionStore interface {
	BeginConsoleSession(ctx context.Context, id [32]byte, identity string, data []byte, idle, lifetime time.Duration) error
	UseConsoleSession(ctx context.Context, id [32]byte, idle time.Duration) ([]byte, bool)
	UpdateConsoleSession(ctx context.Context, id [32]byte, data []byte) error
	EndConsoleSession(ctx context.Context, id [32]byte) error
}

// session is a login that only this console knows.
type session struct {
	token string
	since time.Time
	used  time.Time
}

// sessions are the logins. The browser has a secret that stands for the token, and never the token. A session is in the store if that
// takes it, and otherwise in memory: operators must be able to log in to a cluster that has lost its quorum.
type sessions struct {
	store func() SessionStore // may be nil or return nil

	mu  sync.Mutex
	all map[secretHash]*session
}

func (s *sessions) shared() SessionStore {
	if s.store == nil {
		return nil
	}
	return s.store()
}

// tokenCipher returns the AEAD for the token of one session. Its key cannot be derived from the session's ID.
func tokenCipher(secret string) cipher.AEAD {
	// None of these calls fails with a key of 32 bytes.
	key, _ := hkdf.Key(sha256.New, []byte(secret), nil, "trunkline console session", 32)
	block, _ := aes.NewCipher(key)
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return aead
}

// begin returns the secret of a new session.
func (s *sessions) begin(ctx context.Context, identity, token string) string {
	secret := rand.Text() + rand.Text()
	id := sha256.Sum256([]byte(secret))
	if store := s.shared(); store != nil {
		ctx, cancel := context.WithTimeout(ctx, storeTimeout)
		defer cancel()
		if store.BeginConsoleSession(ctx, id, identity, tokenCipher(secret).Seal(nil, nil, []byte(token), nil), sessionIdleTimeout, sessionLifetime) == nil {
			return secret
		}
		// The store may still apply the write. With another secret, that entry cannot outlive a logout.
		secret = rand.Text() + rand.Text()
		id = sha256.Sum256([]byte(secret))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.all) >= maxSessions {
		s.evictOne()
	}
	now := time.Now()
	s.all[id] = &session{token, now, now}
	return secret
}

// evictOne ends the session that was idle for longest among those of the token that has the most: who logs in again and again does not
// log the others out. The caller holds mu.
func (s *sessions) evictOne() {
	held := map[string]int{}
	for _, o := range s.all {
		held[o.token]++
	}
	var last secretHash
	for key, o := range s.all {
		if l := s.all[last]; l == nil || cmp.Or(cmp.Compare(held[o.token], held[l.token]), l.used.Compare(o.used)) > 0 {
			last = key
		}
	}
	delete(s.all, last)
}

// token returns what a session's secret stands for.
func (s *sessions) token(ctx context.Context, secret string) (string, bool) {
	id, store := sha256.Sum256([]byte(secret)), s.shared()
	if token, ok := s.localToken(id); ok || store == nil {
		return token, ok
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	data, ok := store.UseConsoleSession(ctx, id, sessionIdleTimeout)
	if !ok {
		return "", false
	}
	token, err := tokenCipher(secret).Open(nil, nil, data, nil)
	return string(token), err == nil
}

func (s *sessions) localToken(id secretHash) (string, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.all[id]
	if found == nil {
		return "", false
	}
	if time.Since(found.since) > sessionLifetime || time.Since(found.used) > sessionIdleTimeout {
		delete(s.all, id)
		return "", false
	}
	found.used = time.Now()
	return found.token, true
}

// update replaces what a session's secret stands for, unless the session has ended.
func (s *sessions) update(ctx context.Context, secret, token string) error {
	id, store := sha256.Sum256([]byte(secret)), s.shared()
	s.mu.Lock()
	local := s.all[id]
	if local != nil {
		local.token = token
	}
	s.mu.Unlock()
	if local != nil || store == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return store.UpdateConsoleSession(ctx, id, tokenCipher(secret).Seal(nil, nil, []byte(token), nil))
}

// end ends a session, even if the request is cancelled meanwhile. After an error the session may still be valid.
func (s *sessions) end(ctx context.Context, secret string) error {
	id, store := sha256.Sum256([]byte(secret)), s.shared()
	s.mu.Lock()
	_, local := s.all[id]
	delete(s.all, id)
	s.mu.Unlock()
	if local || store == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
	defer cancel()
	return store.EndConsoleSession(ctx, id)
}
