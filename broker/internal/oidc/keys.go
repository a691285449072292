package oidc

import (
	"context"
	"crypto"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/sync/singleflight"
)

// maxKeysBytes bounds the provider's answer.
const maxKeysBytes = 1 << 20

// algorithms are those with a public key. Each key fits only its own kind.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// keySet holds the provider's keys. The library's own keeps a key until a token of an unknown one comes, and tells neither when a key is gone nor
// whether a token failed because the provider is away.
type keySet struct {
	url       string
	client    *http.Client
	withdrawn func()

	fetching singleflight.Group
	known    atomic.Pointer[keys]
}

// keys are public keys by their thumbprints.
type keys map[string]jose.JSONWebKey

func (s *keySet) current() keys {
	if known := s.known.Load(); known != nil {
		return *known
	}
	return nil
}

// signer returns the thumbprint of the key that has signed a token, "" if none has, and the token's payload.
func (k keys) signer(token *jose.JSONWebSignature) (string, []byte) {
	id := token.Signatures[0].Header.KeyID
	for thumbprint, key := range k {
		if id != "" && id != key.KeyID {
			continue
		}
		if payload, err := token.Verify(key); err == nil {
			return thumbprint, payload
		}
	}
	return "", nil
}

// refresh asks the provider for its keys, once for all who wait. A failure leaves the known ones.
func (s *keySet) refresh(ctx context.Context) error {
	done := s.fetching.DoChan("", func() (any, error) {
		next, err := s.fetch(context.WithoutCancel(ctx)) // the client has a time limit
		if err != nil {
			return nil, err
		}
		before := s.current()
		s.known.Store(&next)
		for thumbprint := range before {
			if _, still := next[thumbprint]; !still {
				s.withdrawn()
				break
			}
		}
		return nil, nil
	})
	select {
	case r := <-done:
		return r.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// fetch leaves out keys that this software does not understand (RFC 7517, 5).
func (s *keySet) fetch(ctx context.Context) (keys, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Cache-Control", "no-cache")
	resp, err := s.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", s.url, resp.Status)
	}
	var set struct{ Keys []json.RawMessage }
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxKeysBytes)).Decode(&set); err != nil {
		return nil, fmt.Errorf("%s: %w", s.url, err)
	}
	found := keys{}
	for _, text := range set.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(text) != nil || !key.IsPublic() || key.Use == "enc" {
			continue
		}
		if thumbprint, err := key.Thumbprint(crypto.SHA256); err == nil {
			found[key.KeyID+" "+string(thumbprint)] = key // a provider may list one key under several IDs
		}
	}
	if len(found) == 0 {
		return nil, errors.New(s.url + " lists no signing key")
	}
	return found, nil
}

// signature is the library's KeySet for one token, and keeps what the library would not pass on.
type signature struct {
	keys *keySet
	by   string // thumbprint of the key
	away error  // why the keys could not be fetched
}

// VerifySignature implements oidc.KeySet. A token that no known key has signed may be of a new one (OpenID Connect Core, 10.1.1).
func (s *signature) VerifySignature(ctx context.Context, jwt string) (payload []byte, err error) {
	token, err := jose.ParseSignedCompact(jwt, algorithms)
	if err != nil {
		return nil, err
	}
	if s.by, payload = s.keys.current().signer(token); s.by != "" {
		return payload, nil
	}
	if s.away = s.keys.refresh(ctx); s.away != nil {
		return nil, s.away
	}
	if s.by, payload = s.keys.current().signer(token); s.by == "" {
		return nil, errors.New("it is not signed by any of the provider's keys")
	}
	return payload, nil
}
