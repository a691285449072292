package access

import (
	"context"
	"crypto/sha256"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/scram"
	"github.com/trunkline/trunkline/protocol/wire"
)

// minSCRAMChecks is how many keys each proof is checked against at least, so that the time of a refusal does not show
// whether the identity exists.
const minSCRAMChecks = 8

// ExamineSCRAM finds the password or token for which a client has shown a SCRAM proof. A wrong proof is an error even while access
// control is off, because the exchange cannot end without the token's keys.
func (g *Gate) ExamineSCRAM(ctx context.Context, remote string, shown *scram.Proof) (Proof, error) {
	var credentials []wire.Credential
	if r, known := g.cfg.Table().Find(shown.Identity); known {
		credentials = r.Credentials
	}
	var p Proof
	for i := range max(len(credentials), minSCRAMChecks) {
		if i >= len(credentials) || len(credentials[i].SCRAM) == 0 || len(credentials[i].Hash) != sha256.Size {
			decoy := *shown
			decoy.Verify(make([]byte, scram.KeysBytes))
		} else if shown.Verify(credentials[i].SCRAM) {
			p = Proof{hasToken: true, token: [sha256.Size]byte(credentials[i].Hash), scramOf: shown.Identity}
		}
	}
	if p.hasToken {
		remote = "" // A token is no guess, although the password may be the same.
	}
	if _, stored := g.cfg.Table().password(shown.Identity); stored != nil {
		right, err := g.throttle.do(ctx, shown.Identity, remote, nil, func() (bool, error) {
			hash, err := scram.ParsePasswordHash(string(stored))
			return err == nil && shown.Verify(hash.Keys), nil
		})
		if err != nil {
			return Proof{}, err
		}
		if right {
			return passwordProof(shown.Identity, stored), nil
		}
	}
	switch {
	case p.hasToken:
		return p, nil
	case g.cfg.Unsure():
		return p, errUnsure()
	}
	return p, protocol.Errorf(protocol.CodeUnauthorized, "the SCRAM password is not the password or a token of the identity %.64q, or the token was added "+
		"after the password, or before the cluster supported SCRAM", shown.Identity)
}
