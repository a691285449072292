//go:build sites

package sites

import (
	"context"
	"encoding/base64"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/lifecycle"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
)

const policyWithoutDeletion = `{"Version": "2012-10-17", "Statement": [{"Effect": "Allow",
	"Action": ["s3:GetObject", "s3:PutObject", "s3:ListBucket"], "Resource": ["arn:aws:s3:::backups", "arn:aws:s3:::backups/*"]}]}`

// startLockedBucket returns a MinIO whose bucket is versioned and locked, and has the manual's lifecycle rule.
func startLockedBucket(t *testing.T) (addr string, owner *minio.Client) {
	useRootCredentials(t)
	t.Setenv("MINIO_KMS_SECRET_KEY", "archive:"+base64.StdEncoding.EncodeToString(make([]byte, 32)))
	addr = startMinIO(t)
	owner = must(minio.New(addr, &minio.Options{Creds: credentials.NewStaticV4(rootUser, rootUser, ""), MaxRetries: 1}))
	programtest.Eventually(t, func(ctx context.Context) error {
		return owner.MakeBucket(ctx, "backups", minio.MakeBucketOptions{ObjectLocking: true})
	})
	require.NoError(t, owner.SetObjectLockConfig(t.Context(), "backups", new(minio.Compliance), new(uint(1)), new(minio.Days)))
	require.NoError(t, owner.SetBucketLifecycle(t.Context(), "backups", &lifecycle.Configuration{Rules: []lifecycle.Rule{{
		ID: "trunkline", Status: "Enabled", RuleFilter: lifecycle.Filter{Prefix: "calls/"},
		NoncurrentVersionExpiration: lifecycle.NoncurrentVersionExpiration{NoncurrentDays: 14}, Expiration: lifecycle.Expiration{DeleteMarker: true},
	}}}))
	return addr, owner
}

func useCredentialsThatCannotDelete(t *testing.T, addr string) {
	role := credentials.STSAssumeRoleOptions{AccessKey: rootUser, SecretKey: rootUser, Policy: policyWithoutDeletion}
	session := must(must(credentials.NewSTSAssumeRole("http://"+addr, role)).GetWithContext(nil))
	t.Setenv("AWS_ACCESS_KEY_ID", session.AccessKeyID)
	t.Setenv("AWS_SECRET_ACCESS_KEY", session.SecretAccessKey)
	t.Setenv("AWS_SESSION_TOKEN", session.SessionToken)
}

func TestLockedBucketKeepsTheContract(t *testing.T) {
	addr, _ := startLockedBucket(t)
	objectstoretest.Contract(t, must(objectstore.Open(storeURL(addr))), 3)
}

func TestLockedBucketWithoutPermissionToDelete(t *testing.T) {
	addr, owner := startLockedBucket(t)
	useCredentialsThatCannotDelete(t, addr)
	c := newCluster(t, addr)
	c.retention = 2 * time.Second
	c.url += "&region=us-east-1&sse=kms&kms_key=archive"
	c.addSite("east", 1)
	c.addSite("west", 1)
	c.on("east", "topic", "create", "calls")
	for _, site := range []string{"west", "east"} {
		c.awaitRole(site, false)
		c.succeeds(c.archive("promote", "--site", site))
		c.awaitRole(site, true)
		c.publish(site, "calls", site)
	}
	programtest.Eventually(t, func(context.Context) error {
		if _, err := c.archive("prune"); err == nil || !strings.Contains(err.Error(), objectstore.ErrDenied.Error()) {
			return errors.Join(errors.New("nothing has expired yet"), err)
		}
		return nil
	})
	programtest.Eventually(t, func(context.Context) error { // The former site needs a moment to report as a standby.
		_, err := c.tool("cluster", "health", "--context", filepath.Join(c.dir, "east", "context.json"))
		return err
	})
	published := time.Now()
	c.on("east", "topic", "create", "later")
	c.awaitCut(published)
	c.kill("east")
	c.kill("west")

	useRootCredentials(t)
	c.succeeds(c.archive("prune"))
	c.succeeds(c.archive("verify"))
	stop, err := c.restore("--brokers", "1")
	defer stop()
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"west", "east"}, strings.Fields(c.read("drill", "calls")))

	pruned := 0
	for version := range owner.ListObjectsIter(t.Context(), "backups", minio.ListObjectsOptions{WithVersions: true, Recursive: true}) {
		if require.NoError(t, version.Err); version.IsDeleteMarker {
			pruned++
			continue
		}
		header := must(owner.StatObject(t.Context(), "backups", version.Key, minio.StatObjectOptions{VersionID: version.VersionID})).Metadata
		require.Equal(t, "aws:kms COMPLIANCE", header.Get("X-Amz-Server-Side-Encryption")+" "+header.Get("X-Amz-Object-Lock-Mode"), version.Key)
	}
	require.NotZero(t, pruned)
}
