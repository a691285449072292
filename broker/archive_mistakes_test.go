package broker

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/protocol"
)

// keepOnly deletes all other objects of a store.
func keepOnly(t *testing.T, store *objectstoretest.Memory, keep []string) {
	for _, name := range store.Names("") {
		if !slices.Contains(keep, name) {
			require.NoError(t, store.Delete(t.Context(), name))
		}
	}
}

func newArchiveKeyFile(t *testing.T) string {
	path := filepath.Join(tempDir(t), "key")
	require.NoError(t, storefs.WriteFileAtomic(host.FS, path, []byte(strings.Repeat("k", 64))))
	return path
}

func TestArchiveMistakeKeyIsAddedToOneBroker(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 3, nil)
		r.flush()
		odd := r.any().meta.Leader()%3 + 1
		r.change = func(c *Config) { c.Archive.KeyFile = newArchiveKeyFile(t) }
		r.restart(odd)
		r.topic("t", 3, 3)
		r.publish(2)
		require.NoError(t, r.brokers[odd%3+1].archiver.Flush(t.Context()))
		require.Equal(t, []int{2, 2, 2}, r.restored(0, "t"))
		r.await("the reason", func() bool { return strings.Contains(r.brokers[odd].status().Archive.Error, "archive.key_file") })
	})
}

func TestArchiveMistakeStandbyHasAnotherKey(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, _, b := twoSites(t, 1)
		b.stop()
		b[0].cfg.Archive.KeyFile = newArchiveKeyFile(t)
		b.start()
		time.Sleep(3 * time.Second)
		require.Contains(t, b[0].get("/", ""), "the key does not fit")
		sites, err := promotion.Sites(t.Context(), w.tool)
		require.NoError(t, err)
		require.Len(t, sites, 2, "its last report stays, so that health notices its silence")
	})
}

func TestArchiveMistakeStoreLosesItsLatestCuts(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 1, nil)
		r.topic("t", 1, 1)
		r.flush()
		for i, keep := range [][]string{r.store.Names(""), nil} {
			r.fill()
			r.flush()
			keepOnly(t, &r.store, keep)
			r.publish(1)
			require.Equal(t, []int{17 * (i + 1)}, r.restored(r.flush().Cut.Seq, "t"))
		}
	})
}

// In litestream#805 and pgbackrest#914, only a restore revealed that a file was missing.
func TestArchiveMistakeStoreExpiresObjects(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const retention = 40 * time.Second
		r := newArchiverRig(t, 1, func(c *Config) { c.Archive.Retention = retention })
		r.topic("t", 1, 1)
		r.fill()
		for i, lost := range []func(*archive.State) []string{
			func(*archive.State) []string { return r.store.Names("commands/") },
			func(*archive.State) []string { return r.store.Names("bases/") },
			func(s *archive.State) []string { return []string{archive.CutName(s.Cut.Seq - 1)} },
		} {
			r.publish(1)
			names := lost(r.flush())
			require.NotEmpty(t, names)
			r.hangs.Store("bases/0")
			for _, name := range names {
				require.NoError(t, r.store.Delete(t.Context(), name))
			}
			if i == 0 {
				r.awaitError("cannot be restored until it has been uploaded again")
			}
			r.hangs.Store("")
			time.Sleep(retention / 4)
			r.await("the repair", func() bool { return !strings.Contains(r.any().status().Archive.Error, "uploaded again") })
			require.Equal(t, []int{17 + i}, r.restored(0, "t"))
		}
	})
}

func TestArchiveMistakeStoreIsEmptiedAfterAPromotion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1)
		a.stop()
		w.promote(promotion.Options{Site: "b", Force: true})
		c := w.configure("c", 1)
		c.start()
		w.publish(b, "before")
		w.awaitCopied(b, c)
		keepOnly(t, &w.store, nil)
		w.publish(b, "after")
		time.Sleep(15 * time.Second)
		a.start()
		a.awaitFollowing()
		site, err := promotion.ReadSite(t.Context(), w.tool, "b")
		require.NoError(t, err)
		require.Len(t, site.Reports, 1, "a return to an earlier time needs the report")
		w.promote(promotion.Options{Site: "c"})
		w.requireValues(c, "before", "after")
	})
}

func TestArchiveMistakeStandbyReadsAnOutdatedArchive(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1)
		old := w.store.Names("")
		w.publish(a, "newer")
		w.awaitCopied(a, b)
		w.all.stop()
		keepOnly(t, &w.store, old)
		b.start()
		time.Sleep(3 * time.Second)
		require.Contains(t, b[0].get("/", ""), "before the copy in data_dir")
		a.start()
		b.awaitFollowing()
		w.promote(promotion.Options{Site: "b"})
		w.requireValues(b, "newer")
	})
}

func TestArchiverDoesNotMissADecommissionedStandby(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 1, nil)
		for i, report := range []promotion.Report{{Brokers: []protocol.BrokerID{1, 2}}, {Serves: "down"}, {Serves: "decommissioned"}} {
			report.Site, report.Broker = "former", protocol.BrokerID(i+1)
			require.NoError(t, report.Put(t.Context(), r.archive))
		}
		r.await("two standbys", func() bool { return len(r.any().status().Archive.Standbys) == 2 })
	})
}
