package broker

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/broker/internal/meta"
	"github.com/trunkline/trunkline/internal/textfile"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// localToken is the file in the data directory with the token of those who may read that.
	localToken = "operator-token"
	// tokensEvery is how often auth.tokens_file is looked at.
	tokensEvery = time.Second
	// governTry is between attempts to write what this broker adds to the identities.
	governTry = time.Second
)

// checkOpen refuses to found a cluster that others can reach and that lets everybody do everything, unless somebody has said that it is meant.
func (c *Config) checkOpen() error {
	if !c.open() || c.Auth.AccessControl || c.Auth.Anonymous {
		return nil
	}
	return keyErrorf("auth", "a new cluster that listens on %s would give full access to anyone who can reach it. Set auth.access_control: true to start "+
		"with access control (docs/security.md), or auth.tokens_file, or tls.client_ca; or auth.anonymous: true if this is intended", c.Listen)
}

// open reports whether clients on other machines may come in without showing anything, unless access control is on. That auth.access_control is set
// does not say so: it counts for a new cluster alone.
func (c *Config) open() bool {
	return c.Auth.TokensFile == "" && c.TLS.ClientCA == "" && !loopback(c.Listen)
}

// loopback reports whether only clients on this machine reach an address.
func loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if ip := net.ParseIP(strings.Split(host, "%")[0]); ip != nil {
		return ip.IsLoopback()
	}
	return err == nil && host == "localhost"
}

// warnOfOpen says at each start of a cluster that runs already what a new one would be refused for.
func (b *Broker) warnOfOpen() {
	if b.openToAll() {
		b.log.Warn("everybody who reaches this broker may do everything: run `trunkline access on` (docs/security.md), or confirm that this is intended with "+
			"auth.anonymous: true", "listen", b.cfg.Listen)
	}
}

// openToAll reports whether clients on other machines may do everything without showing anything, and nobody has said that this is meant.
func (b *Broker) openToAll() bool {
	return b.cfg.open() && !b.cfg.Auth.Anonymous && !b.meta.Image().Access.On && !b.unsure()
}

// ensureLocalToken returns the token of those who may read the data directory.
func (b *Broker) ensureLocalToken() ([]byte, error) {
	path := b.dir.file(localToken)
	token, err := textfile.Read(path)
	if token = bytes.TrimSpace(token); err == nil && len(token) > 0 {
		return token, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("data_dir: %w", err)
	}
	var secret [32]byte
	_, _ = rand.Read(secret[:]) // never fails: crypto/rand
	token = []byte("tl_" + base64.RawURLEncoding.EncodeToString(secret[:]))
	return token, writeFileDurably(path, append(token, '\n'))
}

// govern keeps what this broker adds to the identities, for as long as it runs: who can read its data directory may do everything. A cluster
// that is to begin with access control gets it as soon as it is at the level for it.
func (b *Broker) govern() {
	token, err := b.ensureLocalToken()
	if err != nil {
		b.log.Error("cannot set up the local operator token", "error", err)
		return
	}
	hash := sha256.Sum256(token)
	for {
		changed := b.meta.Changed()
		if im := b.meta.Image(); im.Level >= meta.LevelAccessControl {
			if err := b.governOnce(im, hash[:]); err != nil {
				b.log.Info("initial identities not stored yet", "error", err)
				if !wait.For(b.ctx, governTry) {
					return
				}
				continue
			}
		}
		select {
		case <-b.ctx.Done():
			return
		case <-changed:
		}
	}
}

// governOnce writes what is missing.
func (b *Broker) governOnce(im *meta.Image, hash []byte) error {
	name := access.Local(b.cfg.Broker)
	if !hasToken(im.Access, name, hash) {
		local := &wire.Identity{
			Name:        name,
			Credentials: []wire.Credential{{Name: localToken, Proof: protocol.ProofToken, Hash: hash}},
			Rules:       []wire.Rule{{Role: protocol.RoleAdminister}},
		}
		if err := b.meta.ChangeIdentity(b.ctx, name, func() (*wire.Identity, error) { return local, nil }); err != nil {
			return err
		}
	}
	if b.toGovern.Load() && !im.Access.Decided {
		if err := b.meta.FoundAccess(b.ctx); err != nil {
			return err
		}
	}
	if b.meta.Image().Access.Decided {
		b.toGovern.Store(false)
	}
	return nil
}

func hasToken(s *access.State, name string, hash []byte) bool {
	for _, r := range s.Records {
		if r.Name == name {
			return len(r.Credentials) == 1 && string(r.Credentials[0].Hash) == string(hash)
		}
	}
	return false
}

// unsure reports whether access control may be on although the metadata here does not say so yet: nobody is let in meanwhile. It was on when
// this broker ran last, or is to be on from the beginning, or the broker joins a cluster of which it knows nothing yet.
func (b *Broker) unsure() bool {
	return !b.meta.Image().Access.On && (b.toGovern.Load() || b.known.governed() || len(b.cfg.Join) > 0 && !b.known.formed())
}

// watchTokens reads auth.tokens_file again when it changes. A file that cannot be read leaves the tokens as they are.
func (b *Broker) watchTokens() {
	path := whole(b.cfg.Auth.TokensFile)
	if path == "" {
		return
	}
	last := b.tokens
	var complained string
	for wait.For(b.ctx, tokensEvery) {
		text, err := os.ReadFile(path)
		if err == nil && string(text) == string(last) {
			complained = ""
			continue
		}
		tokens, err := readTokens(path)
		switch {
		case err == nil:
			last, complained = text, ""
			b.server.SetTokens(tokens)
			b.log.Info("tokens file reloaded", "file", path, "tokens", len(tokens))
		case err.Error() != complained:
			complained = err.Error()
			b.log.Warn("cannot reload the tokens file; keeping the current tokens", "error", err)
		}
	}
}
