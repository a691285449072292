package broker

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/internal/sockets"
)

// snapshot copies the stopped brokers of a site to a network of their own, from which they reach only the store.
func (s testSite) snapshot() (copies []Config) {
	network := new(simnet.Network)
	for _, n := range s {
		cfg := n.cfg
		cfg.DataDir, cfg.Registerer, cfg.machine.Network = tempDir(n.t), prometheus.NewRegistry(), network
		copyDir(n.t, n.cfg.DataDir, host.FS, cfg.DataDir)
		copies = append(copies, cfg)
	}
	return copies
}

// requireRefused runs brokers, each of which must stop as a copy and then refuse to start.
func requireRefused(t *testing.T, copies []Config, reason string) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	results := make(chan error, len(copies))
	for _, cfg := range copies {
		go func() {
			err := ErrRestart
			for errors.Is(err, ErrRestart) && ctx.Err() == nil {
				var b *Broker
				if b, err = Open(ctx, cfg); err == nil {
					err = b.Run(ctx)
				}
			}
			results <- err
		}()
	}
	for range copies {
		err := <-results
		require.ErrorIs(t, err, ErrPermanent)
		require.ErrorContains(t, err, reason)
	}
	for _, cfg := range copies {
		_, err := Open(t.Context(), cfg)
		require.ErrorContains(t, err, reason)
	}
}

func TestArchiveRefusesACopyOfTheRunningCluster(t *testing.T) {
	for _, size := range []int{1, 3} {
		simulate(t, func(t *testing.T) {
			w, a, b := twoSites(t, size, withoutLease)
			w.publish(a, "before")
			a.stop()
			copies := a.snapshot()
			a.start()
			a.awaitServing()
			w.awaitCopied(a, b)
			time.Sleep(time.Minute)
			head, err := w.tool.Head(t.Context())
			require.NoError(t, err)
			reports, err := promotion.ReadSite(t.Context(), w.tool, "a")
			require.NoError(t, err)

			requireRefused(t, copies, "is running, and writes the archive")
			reportsAfter, err := promotion.ReadSite(t.Context(), w.tool, "a")
			require.NoError(t, err)
			require.Equal(t, reports, reportsAfter, "a rewind takes the brokers' addresses from them")
			after, err := w.tool.Head(t.Context())
			require.NoError(t, err)
			require.Equal(t, head, after)
			w.publish(a, "after")
			w.promote(promotion.Options{Site: "b"})
			w.requireValues(b, "before", "after")
		})
	}
}

// The metadata does not change after the snapshot, so only a partition shows that the archive is ahead.
func TestArchiveIsNotContinuedByAnOlderCopy(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1)
		w.publish(a, "before")
		time.Sleep(time.Minute)
		older := a.snapshot()[0]
		w.publish(a, "after")
		w.awaitCopied(a, b)
		a.stop()

		stale, err := Open(t.Context(), older)
		require.NoError(t, err)
		defer stale.Close()
		require.Eventually(t, func() bool { return stale.archiver.Status().Foreign }, soon, time.Second)
		require.Contains(t, stale.archiver.Status().Error, "older copy")

		a.start() // The copy must not refuse the original's claim.
		a.awaitServing()
		w.publish(a, "later")
		w.awaitCopied(a, b)
		w.promote(promotion.Options{Site: "b"})
		w.requireValues(b, "before", "after", "later")
	})
}

// olderCopy returns a snapshot of a single broker, which has then archived one more record and has stopped.
func olderCopy(t *testing.T, changes ...func(*Config)) (w *siteWorld, a, b testSite, older *Broker) {
	w, a, b = twoSites(t, 1, changes...)
	w.publish(a, "before")
	time.Sleep(time.Minute)
	cfg := a.snapshot()[0]
	a.stop()
	a.start() // Both thus begin the same term.
	a.awaitServing()
	w.publish(a, "after")
	w.awaitCopied(a, b)
	a.stop()
	older, err := Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { _ = older.Close() })
	return w, a, b, older
}

func TestArchiveGivesAnOlderCopyNoLease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, _, _, older := olderCopy(t, func(c *Config) { c.Archive.Lease = 30 * time.Second })
		head, err := w.tool.Head(t.Context())
		require.NoError(t, err)
		require.Never(t, func() bool { return !older.gate.LacksLease() }, time.Minute, 100*time.Millisecond)
		after, err := w.tool.Head(t.Context())
		require.NoError(t, err)
		require.Equal(t, head, after)
	})
}

func TestArchiveIsNotOvertakenByAnOlderCopy(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b, older := olderCopy(t, withoutLease)
		time.Sleep(15 * time.Second)
		network := sockets.ClientOption(older.cfg.machine.Network).(client.Option)
		tester, err := client.Connect(t.Context(), []string{older.self.Listen}, trust(older), network)
		require.NoError(t, err)
		for range 5 {
			require.NoError(t, publishCall(t.Context(), tester, "after", soon)) // It has the same partition.
		}
		tester.Close(t.Context())
		time.Sleep(15 * time.Second)
		require.Contains(t, older.archiver.Status().Error, "older copy")

		a.start()
		a.awaitServing()
		w.publish(a, "later")
		requireCopy(t, ended(t, older))
		w.awaitCopied(a, b)
		w.promote(promotion.Options{Site: "b"})
		w.requireValues(b, "before", "after", "later")
	})
}

func TestArchiveRefusesACopyThroughASlowStore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, _ := twoSites(t, 1)
		a.stop()
		a[0].cfg.machine.Store = func(string) objectstore.Store { return w.distantStore(2*time.Second, a[0]) }
		copies := a.snapshot()
		a.start()
		time.Sleep(2 * time.Minute)
		requireRefused(t, copies, "is running, and writes the archive")
	})
}

func TestArchiveContinuesAfterAPowerCutWithOneOutdatedDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newSiteWorld(t)
		a := w.configure("a", 3, func(c *Config) { c.Archive.Lease = 10 * time.Second })
		a.start()
		a.awaitServing()
		w.createTopic(a, "calls", 1)
		time.Sleep(time.Minute)
		older := a[2:].snapshot()[0]
		for i := range 30 {
			w.publish(a, strconv.Itoa(i))
		}
		w.awaitCopied(a, nil)
		a[2].stop() // It thus takes part in no further election.
		a.stop()

		a[2].cfg.DataDir = older.DataDir
		a.start()
		time.Sleep(time.Minute)
		a.awaitServing()
		w.awaitCopied(a, nil)
	})
}

func TestArchiveRefusesACopyOfAStandby(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1)
		w.publish(a, "before")
		b.stop()
		copies := b.snapshot()
		b.start()
		time.Sleep(time.Second)
		requireRefused(t, copies, "follows the archive as a standby")
		w.awaitCopied(a, b)
		w.promote(promotion.Options{Site: "b"})
		w.requireValues(b, "before")
	})
}
