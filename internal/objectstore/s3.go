package objectstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const (
	s3Attempts = 3
	// maxGetBytes is far above the size of any object that Trunkline writes.
	maxGetBytes = 1 << 30
	// setUpLimit bounds a TLS handshake and the fetching of credentials, which may outlive the request that began them.
	setUpLimit = time.Minute
)

// bucket is a prefix in a bucket of an S3-compatible service.
type bucket struct {
	core         *minio.Core
	name, prefix string
	encryption   encrypt.ServerSide // nil: the bucket's default
}

func openS3(u *url.URL) (Store, error) {
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return nil, err
	}
	for key := range query {
		if !slices.Contains([]string{"endpoint", "region", "credentials", "sse", "kms_key"}, key) {
			return nil, fmt.Errorf("the URL's parameter %q is not endpoint, region, credentials, sse or kms_key", key)
		}
	}
	if err := s3utils.CheckValidBucketNameStrict(u.Host); err != nil {
		return nil, fmt.Errorf("%q is not a bucket; write s3://BUCKET/PREFIX?endpoint=https://HOST:PORT: %w", u.Host, err)
	}
	if strings.HasSuffix(u.Host, "--x-s3") {
		return nil, fmt.Errorf("%s is a directory bucket, which does not list its objects in order: use a general purpose bucket", u.Host)
	}
	endpoint, err := url.Parse(cmp.Or(query.Get("endpoint"), os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), "https://s3.amazonaws.com"))
	if err != nil || endpoint.Scheme != "http" && endpoint.Scheme != "https" || endpoint.User != nil || len(endpoint.Path) > 1 {
		return nil, errors.New("the endpoint must be https://HOST[:PORT] or http://HOST[:PORT]")
	}
	creds, err := s3Credentials(query.Get("credentials"))
	if err != nil {
		return nil, err
	}
	encryption, err := s3Encryption(query.Get("sse"), query.Get("kms_key"))
	if err != nil {
		return nil, err
	}
	transport, err := minio.DefaultTransport(endpoint.Scheme == "https")
	if err != nil {
		return nil, err
	}
	// The wait for an answer begins when the last byte enters a buffer, which a slow link may take minutes to empty.
	transport.ResponseHeaderTimeout, transport.TLSHandshakeTimeout = 0, setUpLimit
	core, err := minio.NewCore(endpoint.Host, &minio.Options{
		Creds: creds, Secure: endpoint.Scheme == "https", Region: cmp.Or(query.Get("region"), os.Getenv("AWS_REGION")), MaxRetries: s3Attempts,
		Transport: progressTransport{transport},
	})
	if err != nil {
		return nil, err
	}
	return &bucket{core: core, name: u.Host, prefix: strings.TrimLeft(strings.TrimRight(u.Path, "/")+"/", "/"), encryption: encryption}, nil
}

func s3Encryption(kind, kmsKey string) (encrypt.ServerSide, error) {
	switch {
	case kind == "kms":
		return encrypt.NewSSEKMS(kmsKey, nil)
	case kmsKey != "":
		return nil, errors.New("the URL's parameter kms_key needs sse=kms")
	case kind == "s3":
		return encrypt.NewSSE(), nil
	case kind != "":
		return nil, errors.New("the URL's parameter sse can only be kms or s3")
	}
	return nil, nil
}

// s3Credentials asks a metadata service only on request, because that takes seconds to fail outside a cloud.
func s3Credentials(source string) (*credentials.Credentials, error) {
	switch source {
	case "":
		return credentials.NewChainCredentials([]credentials.Provider{&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}}), nil
	case "iam":
		return credentials.New(&credentials.IAM{Client: &http.Client{Timeout: setUpLimit}}), nil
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

// put sends Content-MD5, because a bucket with Object Lock requires a checksum, and every service knows this one. It leaves
// the payload unsigned, because not every service accepts chunked signatures.
func (b *bucket) put(ctx context.Context, name string, data []byte, opts minio.PutObjectOptions) error {
	opts.DisableContentSha256, opts.ServerSideEncryption = true, b.encryption
	sum := md5.Sum(data)
	_, err := b.core.PutObject(ctx, b.name, b.prefix+name, bytes.NewReader(data), int64(len(data)), base64.StdEncoding.EncodeToString(sum[:]), "", opts)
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
	err := b.core.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{})
	switch minio.ToErrorResponse(err).Code {
	case minio.NoSuchKey:
		return nil
	case minio.AccessDenied: // wrong credentials have other codes
		return fmt.Errorf("bucket %s: %w", b.name, ErrDenied)
	}
	return b.translate(err)
}

func (b *bucket) translate(err error) error {
	switch answer := minio.ToErrorResponse(err); {
	case err == nil:
		return nil
	case answer.Code == minio.NoSuchKey:
		return ErrNotFound
	case answer.StatusCode == http.StatusPreconditionFailed:
		return ErrExists
	case answer.Code == minio.AccessDenied:
		return fmt.Errorf("bucket %s: %w (check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or credentials=iam, their permissions, "+
			"and whether the bucket requires sse=kms)", b.name, err)
	case answer.StatusCode == http.StatusForbidden:
		return fmt.Errorf("bucket %s: %w (check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use credentials=iam)", b.name, err)
	}
	return fmt.Errorf("bucket %s: %w", b.name, err)
}
