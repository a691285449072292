package archive

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

func TestRightsAreRestoredOnRequest(t *testing.T) {
	ctx, c := within(t), connect(t, cluster(t))
	_, err := c.Admin().RaiseLevel(ctx, protocol.AccessLevel)
	require.NoError(t, err)
	rules := []client.Rule{
		{Role: protocol.RoleConsume, Topics: "calls.*", Subscription: "billing"}, {Role: protocol.RolePublish, Topics: "calls.*", KeyPrefix: "{identity}/"},
		{Role: protocol.RolePublish, Topics: "mqtt", KeyPattern: "meters/{subject}/+"},
	}
	for _, name := range []string{"billing", "edited", "mediation"} {
		_, err := c.Admin().CreateIdentity(ctx, name)
		require.NoError(t, err)
		_, err = c.Admin().ChangeIdentity(ctx, name, client.IdentityChange{
			Grant: rules, Quota: &client.QuotaChange{Partitions: new(uint32(7))}, Suspended: new(true), SuspendMembers: []string{"m17"},
			Priorities: &client.PrioritiesChange{Default: new(uint8(0)), MostUrgent: new(uint8(0))},
			Add:        []client.Credential{{Name: "cert", Proof: protocol.ProofCertificate, Match: name + ".example.org"}},
		})
		require.NoError(t, err)
	}
	_, err = c.Admin().AddToken(ctx, "billing", client.TokenSpec{Name: "token"})
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "backup.json")
	backup, err := BackupCluster(ctx, c, file)
	require.NoError(t, err)
	require.Greater(t, versionFor(backup), sealedVersion, "an earlier tool would restore the identities without their priorities")

	fresh := connect(t, cluster(t))
	r, err := RestoreCluster(ctx, fresh, file)
	require.NoError(t, err)
	require.Len(t, r.Backup.Identities, 3)
	_, err = fresh.Admin().Identity(ctx, "billing")
	require.ErrorIs(t, err, client.ErrNotFound)

	edited, err := fresh.Admin().CreateIdentity(ctx, "edited") // as if all was revoked
	require.NoError(t, err)
	r, err = RestoreClusterWith(ctx, fresh, file, RestoreOptions{Access: true})
	require.NoError(t, err)
	require.Equal(t, &RestoredAccess{Created: []string{"billing", "mediation"}, Present: []string{"edited"}, Fewer: []string{"edited"}, Tokens: []string{"billing"}}, r.Access)
	for _, name := range r.Access.Created {
		got, err := fresh.Admin().Identity(ctx, name)
		require.NoError(t, err)
		require.Equal(t, rules, got.Rules)
		require.Equal(t, client.Quota{Partitions: 7}, got.Quota)
		require.Equal(t, client.Priorities{Default: new(uint8(0)), MostUrgent: new(uint8(0))}, got.Priorities)
		require.True(t, got.Suspended)
		require.Equal(t, []string{"m17"}, got.SuspendedMembers)
		require.Len(t, got.Credentials, 1)
		require.Equal(t, name+".example.org", got.Credentials[0].Match)
	}
	got, err := fresh.Admin().Identity(ctx, "edited")
	require.NoError(t, err)
	require.Equal(t, edited, got)
}

func TestDeletedIdentitiesStayDeleted(t *testing.T) {
	ctx, c := within(t), connect(t, cluster(t))
	for _, name := range []string{"kept", "leaver"} {
		_, err := c.Admin().ChangeIdentity(ctx, name, client.IdentityChange{Create: true, Password: &client.PasswordSpec{Password: "a long enough password"}})
		require.NoError(t, err)
	}
	file := filepath.Join(t.TempDir(), "backup.json")
	_, err := BackupCluster(ctx, c, file)
	require.NoError(t, err)
	_, err = RestoreClusterWith(ctx, c, file, RestoreOptions{Access: true})
	require.NoError(t, err, "nothing has been deleted")

	require.NoError(t, c.Admin().DeleteIdentity(ctx, "leaver"))
	_, err = RestoreClusterWith(ctx, c, file, RestoreOptions{Access: true})
	require.ErrorIs(t, err, ErrRevoked)
	require.ErrorContains(t, err, "leaver")
	_, err = c.Admin().Identity(ctx, "leaver")
	require.ErrorIs(t, err, client.ErrNotFound)
	r, err := RestoreClusterWith(ctx, c, file, RestoreOptions{Access: true, ReviveRevokedRights: true})
	require.NoError(t, err)
	require.Equal(t, []string{"leaver"}, r.Access.Created)
}

// TestWhatChangedSinceTheBackupStays: a certificate that went to another identity stops no restore, and nobody is asked
// to add a token again that has expired, for it would be valid for ever then.
func TestWhatChangedSinceTheBackupStays(t *testing.T) {
	ctx, a := within(t), connect(t, cluster(t)).Admin()
	moved := CredentialBackup{Name: "moved", Proof: protocol.ProofCertificate, Match: "billing.example.org"}
	_, err := a.ChangeIdentity(ctx, "invoices", client.IdentityChange{Create: true, Add: []client.Credential{client.Credential(moved)}})
	require.NoError(t, err)
	b := &AccessBackup{Identities: []IdentityBackup{
		{Name: "billing", Credentials: []CredentialBackup{moved, {Name: "kept", Proof: protocol.ProofClaim, Match: "sub=billing"}}},
		{Name: "gone", Credentials: []CredentialBackup{{Name: "token", Proof: protocol.ProofToken, Expires: time.Now().Add(-time.Hour)}}},
		{Name: "valid", Credentials: []CredentialBackup{{Name: "token", Proof: protocol.ProofToken, Expires: time.Now().Add(time.Hour)}}},
	}}
	r, err := b.restore(ctx, a)
	require.NoError(t, err)
	require.Equal(t, &RestoredAccess{Created: []string{"billing", "gone", "valid"}, Taken: []string{"billing"}, Tokens: []string{"valid"}}, r)
	got, err := a.Identity(ctx, "billing")
	require.NoError(t, err)
	require.Len(t, got.Credentials, 1)
	require.Equal(t, "kept", got.Credentials[0].Name)
}

func TestPasswordsAreRestored(t *testing.T) {
	ctx, from, to := within(t), connect(t, cluster(t)).Admin(), connect(t, cluster(t)).Admin()
	_, err := from.ChangeIdentity(ctx, "ann@example.com", client.IdentityChange{Create: true, Password: &client.PasswordSpec{Password: "a long enough secret"}})
	require.NoError(t, err)
	backup, err := takeAccess(ctx, from)
	require.NoError(t, err)
	ann := backup.Identities[0]
	backup.Identities = append(backup.Identities, IdentityBackup{Name: "without-hash", Credentials: ann.Credentials})
	r, err := backup.restore(ctx, to)
	require.NoError(t, err)
	require.Equal(t, []string{"without-hash"}, r.Passwords)
	hashes, err := to.PasswordHashes(ctx)
	require.NoError(t, err)
	require.Equal(t, map[string]string{ann.Name: ann.PasswordHash}, hashes)
}

func TestKafkaACLsAndRatesAreRestored(t *testing.T) {
	ctx, c := within(t), connect(t, cluster(t))
	_, err := c.Admin().RaiseLevel(ctx, protocol.AccessLevel)
	require.NoError(t, err)
	want, err := c.Admin().ChangeIdentity(ctx, "ann", client.IdentityChange{
		Create: true, Grant: []client.Rule{{Role: protocol.RoleKafkaACL, Topics: "read:group:a b*"}},
		Quota: &client.QuotaChange{PublishBytesPerSecond: new(uint64(1)), ConsumeBytesPerSecond: new(uint64(2))},
	})
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "backup.json")
	backup, err := BackupCluster(ctx, c, file)
	require.NoError(t, err)
	require.Equal(t, queuesVersion, versionFor(backup), "an earlier tool would restore the identity without its rates")
	fresh := connect(t, cluster(t))
	_, err = RestoreClusterWith(ctx, fresh, file, RestoreOptions{Access: true})
	require.NoError(t, err)
	got, err := fresh.Admin().Identity(ctx, "ann")
	require.NoError(t, err)
	require.Equal(t, want, got)
}
