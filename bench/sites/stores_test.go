//go:build sites

package sites

import (
	"context"
	"fmt"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/internal/ports"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// rootUser is also that user's password.
const rootUser = "trunkline"

func useRootCredentials(t *testing.T) {
	for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"} {
		t.Setenv(name, rootUser)
	}
	t.Setenv("AWS_SESSION_TOKEN", "")
}

// eachStore runs a test with the address of each S3 service.
func eachStore(t *testing.T, test func(t *testing.T, addr string)) {
	useRootCredentials(t)
	t.Run("minio", func(t *testing.T) { test(t, createBucket(t, startMinIO(t))) })
	t.Run("seaweedfs", func(t *testing.T) { test(t, createBucket(t, startSeaweedFS(t))) })
}

func startMinIO(t *testing.T) string {
	t.Setenv("MINIO_UPDATE", "off")
	t.Setenv("MINIO_BROWSER", "off")
	addr := must(ports.Reserve(t.TempDir(), 1))[0].String()
	programtest.Start(t, nil, []string{"minio", "server", t.TempDir(), "--address", addr, "--certs-dir", t.TempDir()})
	return addr
}

func startSeaweedFS(t *testing.T) string {
	addrs := must(ports.Reserve(t.TempDir(), 8))
	args := []string{
		"-logtostderr", "server", "-dir", t.TempDir(), "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3", "-master.telemetry=false", "-master.peers=none",
		"-master.volumeSizeLimitMB=1024", "-volume.max=100", "-volume.preStopSeconds=0", "-s3.port.iceberg=0",
	}
	for i, part := range []string{"s3", "master", "volume", "filer"} {
		args = append(args, fmt.Sprintf("-%s.port=%d", part, addrs[2*i].Port()), fmt.Sprintf("-%s.port.grpc=%d", part, addrs[2*i+1].Port()))
	}
	programtest.Start(t, nil, []string{"weed"}, args...)
	return addrs[0].String()
}

func createBucket(t *testing.T, addr string) string {
	c := must(minio.New(addr, &minio.Options{Creds: credentials.NewEnvAWS(), MaxRetries: 1}))
	programtest.Eventually(t, func(ctx context.Context) error { return c.MakeBucket(ctx, "backups", minio.MakeBucketOptions{}) })
	store := must(objectstore.Open(storeURL(addr)))
	programtest.Eventually(t, func(ctx context.Context) error { return store.Put(ctx, "started", make([]byte, 1<<20)) })
	return addr
}

func storeURL(addr string) string { return "s3://backups/calls?endpoint=http://" + addr }

func TestStoresKeepTheContract(t *testing.T) {
	eachStore(t, func(t *testing.T, addr string) {
		objectstoretest.Contract(t, must(objectstore.Open(storeURL(addr))), 3)

		// A mistake must never look like an empty archive.
		_, err := must(objectstore.Open("s3://mistyped?region=us-east-1&endpoint=http://"+addr)).List(t.Context(), "cuts/", "", 1)
		require.ErrorContains(t, err, "bucket mistyped")
		t.Setenv("AWS_SECRET_ACCESS_KEY", "mistyped")
		_, err = must(objectstore.Open(storeURL(addr))).Get(t.Context(), "none", 0, 0)
		require.ErrorContains(t, err, "AWS_SECRET_ACCESS_KEY")
	})
}
