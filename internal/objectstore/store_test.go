package objectstore_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
)

// `make sites` checks the same contract against real S3 services.
func TestContract(t *testing.T) {
	dir, err := objectstore.Open("file://" + t.TempDir() + "/new folder/")
	require.NoError(t, err)
	objectstoretest.Contract(t, dir, 10)
	objectstoretest.Contract(t, &objectstoretest.Memory{}, 10)
	require.ErrorContains(t, dir.Put(t.Context(), "../outside", nil), "not a valid")
}

func TestMistakesInURLsAreExplained(t *testing.T) {
	for url, reason := range map[string]string{
		"/backups":                     "neither",
		"file://backups/calls":         "absolute path",
		"s3://id:hidden@bucket":        "must not contain credentials",
		"s3://id:hidden/x@bucket":      "malformed",
		"s3://localhost:9000/bucket":   "endpoint=",
		"s3://bucket?endpoint=minio:9": "https://HOST",
		"s3://bucket?secret=hidden":    `"secret" is not`,
		"s3://bucket?sse=yes":          "kms or s3",
		"s3://bucket?kms_key=alias/a":  "needs sse=kms",
		"s3://calls--usw2-az1--x-s3":   "directory bucket",
	} {
		_, err := objectstore.Open(url)
		require.ErrorContains(t, err, reason)
		require.NotContains(t, err.Error(), "hidden")
	}
}
