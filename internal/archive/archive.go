package archive

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	readRetries     = 5
	firstRetryPause = 50 * time.Millisecond

	parallelism = 16
	listPage    = 1000

	cutsDir, commandsDir, basesDir = "cuts/", "commands/", "bases/"
	maxSeq                         = 999_999_999_999
)

// The errors of this package wrap these where they apply.
var (
	ErrEmpty    = errors.New("the archive is empty")
	ErrConflict = errors.New("another writer has changed the archive")
	ErrMissing  = objectstore.ErrNotFound
	ErrDamaged  = errors.New("the object is damaged")
	ErrKey      = errors.New("the key does not fit")
	ErrPruned   = errors.New("that is before the oldest restorable moment")
)

// ObjectError reports an object that could not be read or written.
type ObjectError struct {
	Object string
	Err    error
}

func (e *ObjectError) Error() string { return "archive object " + e.Object + ": " + e.Err.Error() }

// Unwrap returns the cause.
func (e *ObjectError) Unwrap() error { return e.Err }

// IsDamage reports whether err is about a missing or damaged object, as opposed to a store that failed to answer.
func IsDamage(err error) bool { return errors.Is(err, ErrMissing) || errors.Is(err, ErrDamaged) }

// Archive gives access to one archive. It keeps none of its contents, and is safe for concurrent use.
type Archive struct {
	store objectstore.Store
	key   *Key
	link  *link

	retries int // of each read
}

// New returns the archive in a store. The key is nil unless the archive is encrypted.
func New(store objectstore.Store, key *Key) *Archive {
	return &Archive{store: store, key: key, link: new(link)}
}

// WithRetries returns the same archive for a long job, which should not begin again because one read has failed.
func (a *Archive) WithRetries() *Archive {
	patient := *a
	patient.retries = readRetries
	return &patient
}

func (a *Archive) get(ctx context.Context, name string, offset, length int64) (data []byte, err error) {
	for retry := 0; ; retry++ {
		err = a.link.request(ctx, download, name, func(ctx context.Context) (err error) {
			data, err = a.store.Get(ctx, name, offset, length)
			return err
		})
		if err == nil || IsDamage(err) || retry == a.retries || !wait.For(ctx, firstRetryPause<<retry) {
			return data, err
		}
	}
}

func (a *Archive) put(ctx context.Context, name string, data []byte) error {
	return a.link.request(ctx, upload, name, func(ctx context.Context) error { return a.store.Put(ctx, name, data) })
}

func (a *Archive) create(ctx context.Context, name string, data []byte) error {
	return a.link.request(ctx, upload, name, func(ctx context.Context) error { return a.store.Create(ctx, name, data) })
}

func (a *Archive) remove(ctx context.Context, name string) error {
	return a.link.request(ctx, upload, name, func(ctx context.Context) error { return a.store.Delete(ctx, name) })
}

// list yields the names below dir that sort after the given one, and asks for page of them at a time.
func (a *Archive) list(ctx context.Context, dir, after string, page int) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for more := true; more; {
			var names []string
			err := a.link.request(ctx, download, dir, func(ctx context.Context) (err error) {
				names, err = a.store.List(ctx, dir, after, page)
				return err
			})
			if err != nil {
				yield("", err)
				return
			}
			for _, after = range names {
				if !yield(after, nil) {
					return
				}
			}
			more = len(names) == page
		}
	}
}

// Probe checks that the store can be written and refuses to create an object twice, on which fencing depends. It also
// checks that the key file has all keys of the archive.
func (a *Archive) Probe(ctx context.Context) error {
	if err := a.checkKeys(ctx); err != nil {
		return err
	}
	name := "probe-" + rand.Text()
	if err := a.put(ctx, name, []byte{1}); err != nil {
		return err
	}
	err := a.create(ctx, name, []byte{2})
	if err == nil {
		err = errors.New("the store ignores If-None-Match, so it cannot keep two sites from writing the same archive")
	} else if errors.Is(err, objectstore.ErrExists) {
		err = nil
	}
	if leftover := a.remove(ctx, name); !errors.Is(leftover, objectstore.ErrDenied) {
		return errors.Join(err, leftover)
	}
	return err
}

// numbered returns a name that sorts by n. The slash keeps the folders of a directory small.
func numbered(dir string, n uint64) string {
	return fmt.Sprintf("%s%08d/%04d", dir, n/10_000, n%10_000)
}

// numberOf is the inverse of numbered. It reports false for a name that this package has not made.
func numberOf(dir, name string) (uint64, bool) {
	stem, _, _ := strings.Cut(name, "-")
	n, err := strconv.ParseUint(strings.ReplaceAll(strings.TrimPrefix(stem, dir), "/", ""), 10, 64)
	return n, err == nil && n <= maxSeq && numbered(dir, n) == stem
}

// CutName returns the name of a cut's object.
func CutName(seq uint64) string { return numbered(cutsDir, maxSeq-seq) }
