package membership

import (
	"bytes"
	"context"
	"crypto/sha256"
	"time"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/broker/internal/datadir"
	"github.com/trunkline/trunkline/broker/internal/meta"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const bootstrapRetry = time.Second

// AccessUnknown reports whether access control may be on although the local metadata does not say so yet. That is the
// case if it was on when the broker last ran, if a new cluster is about to switch it on, or if the broker is joining.
// No client may be admitted meanwhile.
func (m *Manager) AccessUnknown() bool {
	return !m.Meta.Image().Access.On && (m.accessPending.Load() || m.dir.Identity().AccessOn || m.joining())
}

// bootstrapAccess maintains the identity that gives the operator token in the data directory full access. In a cluster
// that is founded with access control, it also switches access control on as soon as the level allows it.
func (m *Manager) bootstrapAccess(ctx context.Context) {
	token, err := m.dir.OperatorToken()
	if err != nil {
		m.log.Error("cannot set up the local operator token", "error", err)
		return
	}
	hash := sha256.Sum256(token)
	for {
		changed := m.Meta.Changed()
		if im := m.Meta.Image(); im.Level >= meta.LevelAccessControl {
			if err := m.reconcileAccess(ctx, im, hash[:]); err != nil {
				m.log.Info("initial identities not stored yet", "error", err)
				if !wait.For(ctx, bootstrapRetry) {
					return
				}
				continue
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

func (m *Manager) reconcileAccess(ctx context.Context, im *meta.Image, hash []byte) error {
	name := access.Local(m.cfg.Self)
	if !hasToken(im.Access, name, hash) {
		local := &wire.Identity{
			Name:        name,
			Credentials: []wire.Credential{{Name: datadir.OperatorTokenFile, Proof: protocol.ProofToken, Hash: hash}},
			Rules:       []wire.Rule{{Role: protocol.RoleAdminister}},
		}
		if err := m.Meta.ChangeIdentity(ctx, name, func() (*wire.Identity, error) { return local, nil }); err != nil {
			return err
		}
	}
	if m.accessPending.Load() && !im.Access.Decided {
		if err := m.Meta.FoundAccess(ctx); err != nil {
			return err
		}
	}
	if m.Meta.Image().Access.Decided {
		m.accessPending.Store(false)
	}
	return nil
}

func hasToken(s *access.State, name string, hash []byte) bool {
	for _, r := range s.Records {
		if r.Name == name {
			return len(r.Credentials) == 1 && bytes.Equal(r.Credentials[0].Hash, hash)
		}
	}
	return false
}
