// Package objectstore gives one interface to a directory and to a bucket of an S3-compatible service.
package objectstore

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
)

// The errors of a [Store] wrap these where they apply.
var (
	ErrNotFound = errors.New("the object does not exist")
	ErrExists   = errors.New("the object already exists")
	// ErrDenied comes only from Delete. An operator may withhold that permission on purpose, but no other.
	ErrDenied = errors.New("deleting is not permitted")
)

// Store holds objects under slash-separated names. A write is atomic and durable, and later calls see it. A write that
// returns an error may still take effect. All methods are safe for concurrent use, and return when their context ends.
// They have no deadlines of their own, and report to [WithProgress].
type Store interface {
	// Put creates or replaces an object. After an error, the store may still be reading data.
	Put(ctx context.Context, name string, data []byte) error
	// Create is like Put, but fails with ErrExists instead of replacing. Of concurrent calls, at most one succeeds.
	Create(ctx context.Context, name string, data []byte) error
	// Get returns up to length bytes from an offset, or the whole object if both are 0.
	Get(ctx context.Context, name string, offset, length int64) ([]byte, error)
	// List returns the first limit names below dir that sort after the given one. The name of dir ends with a slash.
	List(ctx context.Context, dir, after string, limit int) ([]string, error)
	// Delete removes an object if it exists.
	Delete(ctx context.Context, name string) error
}

// Open returns the store at file:///DIRECTORY or s3://BUCKET/PREFIX, without contacting it.
func Open(location string) (Store, error) {
	u, err := url.Parse(location)
	switch {
	case err != nil: // its text would repeat a secret in the URL
		return nil, errors.New("the URL is malformed: write file:///DIRECTORY or s3://BUCKET/PREFIX, and % as %25")
	case u.User != nil:
		return nil, errors.New("the URL must not contain credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	case u.Fragment != "":
		return nil, errors.New("the URL contains #: write it as %23")
	case u.Scheme == "s3":
		return openS3(u)
	case u.Scheme != "file":
		return nil, fmt.Errorf("%q is neither file:///DIRECTORY nor s3://BUCKET/PREFIX", location)
	case u.Host != "" || u.Path == "" || u.RawQuery != "":
		return nil, fmt.Errorf("%q must have an absolute path and no parameters, as in file:///var/backups/trunkline", location)
	}
	return newDirectory(filepath.Clean(u.Path)), nil
}
