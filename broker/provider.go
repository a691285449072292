package broker

import (
	"time"

	"github.com/trunkline/trunkline/broker/internal/oidc"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// providerKeysFile is the file in the data directory with the identity provider's public keys.
	providerKeysFile = "oidc-keys.json"
	// keysEvery is how often the identity provider's keys are fetched, and keysRetry how often after a failure.
	keysEvery = time.Minute
	keysRetry = 5 * time.Second
)

// openProvider makes the verifier for tokens of the identity provider, if there is one.
func (b *Broker) openProvider() error {
	a := b.cfg.Auth
	if a.OIDCIssuer == "" {
		return nil
	}
	v, err := oidc.New(oidc.Config{
		Issuer: a.OIDCIssuer, Audience: a.OIDCAudience, CA: whole(a.OIDCCA), Cache: b.dir.file(providerKeysFile),
		Now: b.detector.Now, Log: b.log, OnWithdrawn: func() { b.server.Recheck() },
	})
	if err != nil {
		return keyErrorf("auth.oidc_issuer", "%v", err)
	}
	b.provider = v
	return nil
}

// watchProvider keeps the keys of the identity provider up to date. It fetches them at the start, so that a wrong configuration
// shows before the first user logs in, and a saved key that was withdrawn meanwhile stops counting.
func (b *Broker) watchProvider() {
	if b.provider == nil {
		return
	}
	for pause := time.Duration(0); wait.For(b.ctx, pause); {
		err := b.provider.Refresh(b.ctx)
		if err != nil && pause != keysRetry && b.ctx.Err() == nil {
			b.log.Warn("cannot fetch the keys of the identity provider; known keys stay in use", "error", err)
		}
		if pause = keysEvery; err != nil {
			pause = keysRetry
		}
	}
}

// fillProvider reports whether the identity provider can be used.
func (b *Broker) fillProvider(s *wire.ClusterStatus) {
	if b.provider == nil {
		return
	}
	keys, err := b.provider.Status()
	if s.ProviderKeys = uint32(keys); err != nil {
		s.ProviderError = err.Error()
	}
}
