package objectstore_test

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/objectstore"
)

func openService(t *testing.T, parameters string, handler http.HandlerFunc) objectstore.Store {
	t.Setenv("AWS_ACCESS_KEY_ID", "test")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "test")
	service := httptest.NewServer(handler)
	t.Cleanup(service.Close)
	store, err := objectstore.Open("s3://backups?region=eu-west-1&endpoint=" + service.URL + parameters)
	require.NoError(t, err)
	return store
}

func TestUploadsCarryAChecksumAndTheirEncryption(t *testing.T) {
	for parameters, want := range map[string]string{"": " ", "&sse=s3": "AES256 ", "&sse=kms": "aws:kms ", "&sse=kms&kms_key=alias/a": "aws:kms alias/a"} {
		var uploads atomic.Int64
		store := openService(t, parameters, func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			sum := md5.Sum(body)
			assert.Equal(t, base64.StdEncoding.EncodeToString(sum[:]), r.Header.Get("Content-MD5"))
			assert.Equal(t, want, r.Header.Get("X-Amz-Server-Side-Encryption")+" "+r.Header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id"))
			uploads.Add(1)
		})
		require.NoError(t, store.Put(t.Context(), "a", []byte("records")))
		require.NoError(t, store.Create(t.Context(), "b", nil))
		require.EqualValues(t, 2, uploads.Load())
	}
}

func TestOnlyAForbiddenDeletionIsDenied(t *testing.T) {
	store := openService(t, "", func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", strings.TrimPrefix(r.URL.Path, "/backups/"))
	})
	require.ErrorIs(t, store.Delete(t.Context(), "AccessDenied"), objectstore.ErrDenied)
	for _, err := range []error{store.Delete(t.Context(), "InvalidAccessKeyId"), store.Put(t.Context(), "AccessDenied", nil)} {
		require.ErrorContains(t, err, "AWS_ACCESS_KEY_ID")
		require.NotErrorIs(t, err, objectstore.ErrDenied)
	}
}

func TestTransfersReportTheirProgress(t *testing.T) {
	data := make([]byte, 1<<20)
	directory, err := objectstore.Open("file://" + t.TempDir())
	require.NoError(t, err)
	bucket := openService(t, "", func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		if r.Method == http.MethodGet {
			w.Header().Set("Last-Modified", "Mon, 04 May 2026 12:30:00 GMT")
			w.Write(data)
		}
	})
	for _, store := range []objectstore.Store{directory, bucket} {
		var bytes, steps atomic.Int64
		ctx := objectstore.WithProgress(t.Context(), func(n int) { bytes.Add(int64(n)) })
		require.NoError(t, store.Put(ctx, "a", data))
		require.EqualValues(t, len(data), bytes.Swap(0))
		got, err := store.Get(objectstore.WithProgress(ctx, func(int) { steps.Add(1) }), "a", 0, 0)
		require.NoError(t, err)
		require.Len(t, got, len(data))
		require.EqualValues(t, len(data), bytes.Load())
		require.GreaterOrEqual(t, steps.Load(), int64(16))
	}
}
