package broker

import (
	"context"
	"crypto/rand"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// throughStore puts an interceptor between a broker and its store.
func throughStore(intercept func(context.Context, objectstoretest.Call, func() error) error) func(*Config) {
	return func(c *Config) {
		open := c.machine.Store
		c.machine.Store = func(url string) objectstore.Store {
			return &objectstoretest.Faulty{Store: open(url), Intercept: intercept}
		}
	}
}

func forbidDeletions(_ context.Context, c objectstoretest.Call, do func() error) error {
	if c.Method == "Delete" {
		return objectstore.ErrDenied
	}
	return do()
}

func TestArchiverWaitsForAnUploadThatMakesProgress(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var slow atomic.Bool
		var abandoned atomic.Int64
		r := newArchiverRig(t, 2, throughStore(func(ctx context.Context, c objectstoretest.Call, do func() error) error {
			for slow.Load() && c.Writes() && strings.HasPrefix(c.Name, "commands/") {
				if objectstore.ReportProgress(ctx, 1); !wait.For(ctx, 5*time.Second) {
					abandoned.Add(1)
					return ctx.Err()
				}
			}
			return do()
		}))
		r.topic("t", 2, 1) // Each broker has to upload one of them.
		r.publish(1)
		r.flush()
		slow.Store(true)
		r.publish(1)
		time.Sleep(12 * time.Minute)
		require.Zero(t, abandoned.Load())
		require.Zero(t, r.log.count("an upload to the archive failed"))
		slow.Store(false)
		require.Equal(t, []int{2, 2}, r.restored(r.flush().Cut.Seq, "t"))
	})
}

func TestArchiverWorksWithoutPermissionToDelete(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 1, func(c *Config) { c.Archive.Retention = 5 * time.Second; throughStore(forbidDeletions)(c) })
		r.topic("t", 2, 1)
		r.flush()
		r.restart(1)
		for range 8 {
			r.publish(1)
			r.flush()
			time.Sleep(time.Second)
		}
		time.Sleep(time.Minute)
		require.Empty(t, r.any().status().Archive.Error)
		require.Equal(t, 1, r.log.count("trunkline archive prune"))
		require.Zero(t, r.log.count("refusing a claim"))

		kept, oldest := len(r.store.Names("")), r.flush().Cut.Oldest
		require.NoError(t, r.archive.Prune(t.Context(), oldest))
		require.Less(t, len(r.store.Names("")), kept)
		require.Equal(t, []int{8, 8}, r.restored(r.flush().Cut.Seq, "t"))
	})
}

func TestSitesSwitchWithoutPermissionToDelete(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1, throughStore(forbidDeletions))
		w.tool = archive.New(&objectstoretest.Faulty{Store: &w.store, Intercept: forbidDeletions}, nil)
		value := rand.Text()
		w.publish(a, value)
		w.promote(promotion.Options{Site: "b"})
		a.awaitFollowing()
		w.promote(promotion.Options{Site: "a"})
		w.requireValues(a, value)

		b.stop()
		require.NoError(t, promotion.Forget(t.Context(), w.tool, "b", 1))
		site, err := promotion.ReadSite(t.Context(), w.tool, "b")
		require.NoError(t, err)
		require.Empty(t, site.Reports)
	})
}

func TestArchiveKeyChangesBrokerByBroker(t *testing.T) {
	simulate(t, func(t *testing.T) {
		older, newer, path := strings.Repeat("o", 64), strings.Repeat("n", 64), filepath.Join(tempDir(t), "key")
		setKeys := func(text string) *archive.Key {
			require.NoError(t, storefs.WriteFileAtomic(host.FS, path, []byte(text)))
			key, err := archive.ParseKey([]byte(text))
			require.NoError(t, err)
			return key
		}
		first := setKeys(older)
		r := newArchiverRig(t, 3, func(c *Config) { c.Archive.KeyFile = path })
		r.topic("t", 3, 3)
		for _, text := range []string{"write: " + older + "\nread: " + newer, "read: " + older + "\nwrite: " + newer} {
			r.archive = archive.New(&r.store, setKeys(text))
			for id := range protocol.BrokerID(3) {
				r.restart(id + 1)
				r.publish(1)
				r.flush()
				r.await("all brokers take part", func() bool { return r.brokers[id+1].status().Archive.Error == "" })
			}
		}
		require.Equal(t, []int{6, 6, 6}, r.restored(r.flush().Cut.Seq, "t"))
		_, err := archive.New(&r.store, first).Latest(t.Context())
		require.ErrorIs(t, err, archive.ErrKey)

		setKeys(newer)
		r.restart(1, 2, 3)
		r.awaitError("the key does not fit")
	})
}
