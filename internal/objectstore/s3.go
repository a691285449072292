package objectstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const (
	s3Attempts = 3
	// maxGetBytes is far above the size of any object that Trunkline writes.
	maxGetBytes = 1 << 30
)

// bucket is a prefix in a bucket of an S3-compatible service.
type bucket struct {
	core         *minio.Core
	name, prefix string
}

func openS3(u *url.URL) (Store, error) {
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return nil, err
	}
	for key := range query {
		if !slices.Contains([]string{"endpoint", "region", "credentials"}, key) {
			return nil, fmt.Errorf("the URL's parameter %q is not endpoint, region or credentials", key)
		}
	}
	if err := s3utils.CheckValidBucketNameStrict(u.Host); err != nil {
		return nil, fmt.Errorf("%q is not a bucket; write s3://BUCKET/PREFIX?endpoint=https://HOST:PORT: %w", u.Host, err)
	}
	endpoint, err := url.Parse(cmp.Or(query.Get("endpoint"), os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), "https://s3.amazonaws.com"))
	if err != nil || endpoint.Scheme != "http" && endpoint.Scheme != "https" || endpoint.User != nil || len(endpoint.Path) > 1 {
		return nil, errors.New("the endpoint must be https://HOST[:PORT] or http://HOST[:PORT]")
	}
	creds, err := s3Credentials(query.Get("credentials"))
	if err != nil {
		return nil, err
	}
	core, err := minio.NewCore(endpoint.Host, &minio.Options{
		Creds: creds, Secure: endpoint.Scheme == "https", Region: cmp.Or(query.Get("region"), os.Getenv("AWS_REGION")), MaxRetries: s3Attempts,
	})
	if err != nil {
		return nil, err
	}
	return &bucket{core: core, name: u.Host, prefix: strings.TrimLeft(strings.TrimRight(u.Path, "/")+"/", "/")}, nil
}

// s3Credentials asks a metadata service only on request, because that takes seconds to fail outside a cloud.
func s3Credentials(source string) (*credentials.Credentials, error) {
	switch source {
	case "":
		return credentials.NewChainCredentials([]credentials.Provider{&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}}), nil
	case "iam":
		return credentials.NewIAM(""), nil
	}
	return nil, errors.New("the URL's parameter credentials can only be iam")
}

func (b *bucket) Put(ctx context.Context, name string, data []byte) error {
	return b.put(ctx, name, data, minio.PutObjectOptions{})
}

func (b *bucket) Create(ctx context.Context, name string, data []byte) error {
	var opts minio.PutObjectOptions
	opts.SetMatchETagExcept("*")
	return b.put(ctx, name, data, opts)
}

// put leaves the payload unsigned. Callers checksum their data, and not every service accepts chunked signatures.
func (b *bucket) put(ctx context.Context, name string, data []byte, opts minio.PutObjectOptions) error {
	opts.DisableContentSha256 = true
	_, err := b.core.PutObject(ctx, b.name, b.prefix+name, bytes.NewReader(data), int64(len(data)), "", "", opts)
	return b.translate(err)
}

func (b *bucket) Get(ctx context.Context, name string, offset, length int64) ([]byte, error) {
	var opts minio.GetObjectOptions
	if length > 0 {
		if err := opts.SetRange(offset, offset+length-1); err != nil {
			return nil, err
		}
	}
	body, info, _, err := b.core.GetObject(ctx, b.name, b.prefix+name, opts)
	if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable {
		return nil, nil
	} else if err != nil {
		return nil, b.translate(err)
	}
	defer body.Close()
	if info.Size < 0 || info.Size > maxGetBytes {
		return io.ReadAll(io.LimitReader(body, maxGetBytes))
	}
	data := make([]byte, info.Size)
	_, err = io.ReadFull(body, data)
	return data, err
}

func (b *bucket) List(ctx context.Context, dir, after string, limit int) (names []string, _ error) {
	opts := minio.ListObjectsOptions{Prefix: b.prefix + dir, Recursive: true, MaxKeys: limit}
	if after != "" {
		opts.StartAfter = b.prefix + after
	}
	for object := range b.core.ListObjectsIter(ctx, b.name, opts) {
		if object.Err != nil {
			return nil, b.translate(object.Err)
		}
		if strings.HasSuffix(object.Key, "/") { // some services list empty folders
			continue
		}
		if names = append(names, strings.TrimPrefix(object.Key, b.prefix)); len(names) == limit {
			return names, nil
		}
	}
	return names, context.Cause(ctx) // the iterator ends silently with its context
}

func (b *bucket) Delete(ctx context.Context, name string) error {
	if err := b.translate(b.core.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{})); !errors.Is(err, ErrNotFound) {
		return err
	}
	return nil
}

func (b *bucket) translate(err error) error {
	switch answer := minio.ToErrorResponse(err); {
	case err == nil:
		return nil
	case answer.Code == minio.NoSuchKey:
		return ErrNotFound
	case answer.StatusCode == http.StatusPreconditionFailed:
		return ErrExists
	case answer.StatusCode == http.StatusForbidden:
		return fmt.Errorf("bucket %s: %w (check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use credentials=iam)", b.name, err)
	}
	return fmt.Errorf("bucket %s: %w", b.name, err)
}
