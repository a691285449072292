package broker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// siteWorld holds sites that share a store, which is 50 ms away.
type siteWorld struct {
	t     *testing.T
	dir   string
	store objectstoretest.Memory
	tool  *archive.Archive
	all   testSite
	log   lines
}

type testSite []*siteNode

// siteNode runs a broker as trunklined does.
type siteNode struct {
	t      *testing.T
	cfg    Config
	broker atomic.Pointer[Broker]
	stop   func()
	// refuse, if set, chooses the calls of the store that fail.
	refuse atomic.Pointer[func(objectstoretest.Call) bool]
}

func newSiteWorld(t *testing.T) *siteWorld {
	w := &siteWorld{t: t, dir: tempDir(t)}
	w.tool = archive.New(w.distantStore(50*time.Millisecond, &siteNode{}), nil)
	t.Cleanup(func() {
		if w.all.stop(); t.Failed() {
			t.Log(w.log.text.String())
		}
	})
	return w
}

func (w *siteWorld) distantStore(delay time.Duration, n *siteNode) objectstore.Store {
	return &objectstoretest.Faulty{Store: &w.store, Intercept: func(ctx context.Context, c objectstoretest.Call, do func() error) error {
		if !wait.For(ctx, delay) {
			return ctx.Err()
		}
		if refuse := n.refuse.Load(); refuse != nil && (*refuse)(c) {
			return errors.New("the store is unreachable")
		}
		return do()
	}}
}

// configure returns a site that has not started. All but "a" begin as standbys.
func (w *siteWorld) configure(name string, size int, changes ...func(*Config)) (s testSite) {
	var members []Member
	for id := range protocol.BrokerID(size) {
		members = append(members, Member{ID: id + 1, Listen: free(w.t), Raft: free(w.t), Admin: free(w.t)})
	}
	for _, m := range members {
		n := &siteNode{t: w.t, stop: func() {}, cfg: onHost(Config{
			Broker: m.ID, Members: members, DataDir: tempDir(w.t), TLS: TLSConfig{DevDir: filepath.Join(w.dir, "ca")},
			Archive: ArchiveConfig{URL: "file:///archive", Site: name, Standby: name != "a"}, Limits: LimitsConfig{DiskReserve: 1},
			Logger: slog.New(slog.NewTextHandler(&w.log, nil)).With("in", name), Registerer: prometheus.NewRegistry(),
		})}
		n.cfg.machine.Store = func(string) objectstore.Store { return w.distantStore(50*time.Millisecond, n) }
		for _, change := range changes {
			change(&n.cfg)
		}
		s, w.all = append(s, n), append(w.all, n)
	}
	return s
}

// twoSites returns an active site with the topic "calls", and its standby.
func twoSites(t *testing.T, size int, changes ...func(*Config)) (w *siteWorld, a, b testSite) {
	w = newSiteWorld(t)
	a, b = w.configure("a", size, changes...), w.configure("b", size, changes...)
	w.all.start()
	a.awaitServing()
	w.createTopic(a, "calls", size)
	w.awaitCopied(a, b)
	return w, a, b
}

func (s testSite) start() {
	for _, n := range s {
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		n.stop = func() {
			if b := n.broker.Load(); b != nil {
				b.draining.Store(true) // It stops without handing anything over.
			}
			cancel()
			running.Wait()
		}
		running.Go(func() {
			err := ErrRestart
			for errors.Is(err, ErrRestart) && ctx.Err() == nil {
				var b *Broker
				if b, err = Open(ctx, n.cfg); err == nil {
					n.broker.Store(b)
					err = b.Run(ctx)
					n.broker.Store(nil)
				}
			}
			if ctx.Err() == nil {
				n.t.Errorf("broker %d of site %s has stopped: %v", n.cfg.Broker, n.cfg.Archive.Site, err)
			}
		})
	}
}

func (s testSite) stop() {
	for _, n := range s {
		n.stop()
	}
}

func (s testSite) refuse(calls func(objectstoretest.Call) bool) {
	for _, n := range s {
		n.refuse.Store(&calls)
	}
}

func (s testSite) setStore(reachable bool) {
	s.refuse(func(objectstoretest.Call) bool { return !reachable })
}

func (s testSite) await(what string, ok func(*Broker) bool) {
	for _, n := range s {
		require.Eventually(n.t, func() bool { b := n.broker.Load(); return b != nil && ok(b) }, soon, 20*time.Millisecond,
			"broker %d of site %s %s", n.cfg.Broker, n.cfg.Archive.Site, what)
	}
}

func (s testSite) awaitServing() {
	s.await("serves", func(b *Broker) bool { return b.Synced(b.ctx) == nil && !b.Standby() })
}

func (s testSite) awaitFollowing() {
	s.await("follows", func(b *Broker) bool { return b.Standby() && b.CaughtUp(b.ctx) == nil })
}

// awaitCopied waits until a standby has everything that the active site has acknowledged.
func (w *siteWorld) awaitCopied(active, standby testSite) {
	active[:1].await("archives", func(b *Broker) bool {
		_, err := w.tool.Head(b.ctx)
		return err == nil && b.archiver.Flush(b.ctx) == nil
	})
	head, err := w.tool.Head(w.t.Context())
	require.NoError(w.t, err)
	standby.await("reports the cut", func(b *Broker) bool {
		site, _ := promotion.ReadSite(b.ctx, w.tool, b.cfg.Archive.Site)
		return site.Report(b.cfg.Broker).Seq >= head
	})
}

func (w *siteWorld) promote(o promotion.Options) *promotion.Result {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), soon)
	defer cancel()
	result, err := promotion.Promote(ctx, w.tool, o)
	require.NoError(w.t, err)
	require.NoError(w.t, promotion.AwaitServing(ctx, w.tool, result.Timeline, func(string) {}))
	return result
}

// connect returns a client that has the brokers of s as its seeds.
func (w *siteWorld) connect(s testSite) *client.Client {
	var seeds []string
	for _, n := range s {
		self, _ := n.cfg.Self()
		seeds = append(seeds, self.Listen)
	}
	c, err := connect(w.t.Context(), seeds, trust(s[0].broker.Load()))
	require.NoError(w.t, err)
	w.t.Cleanup(func() { c.Close(w.t.Context()) })
	return c
}

func (w *siteWorld) createTopic(s testSite, name string, replicas int) {
	_, err := w.connect(s).Admin().CreateTopic(w.t.Context(), name, client.TopicSpec{Partitions: 3, Replicas: replicas})
	require.NoError(w.t, err)
}

func (w *siteWorld) publish(s testSite, value string) {
	w.t.Helper()
	require.NoError(w.t, publishCall(w.t.Context(), w.connect(s), value, soon))
}

func publishCall(ctx context.Context, c *client.Client, value string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := c.Publish(ctx, "calls", client.Record{Key: []byte(value), Value: []byte(value)})
	return err
}

// keepPublishing publishes until finish is called, which returns the values and the longest wait for one.
func (w *siteWorld) keepPublishing(s testSite) (finish func() ([]string, time.Duration)) {
	c, done := w.connect(s), make(chan error, 1)
	ctx, cancel := context.WithCancel(w.t.Context())
	var values []string
	var longest time.Duration
	go func() {
		var err error
		for i := 0; err == nil && wait.For(ctx, 100*time.Millisecond); i++ {
			began := time.Now()
			err = publishCall(w.t.Context(), c, fmt.Sprint(i), soon)
			values, longest = append(values, fmt.Sprint(i)), max(longest, time.Since(began))
		}
		done <- err
	}()
	return func() ([]string, time.Duration) {
		cancel()
		require.NoError(w.t, <-done)
		return values, longest
	}
}

func (w *siteWorld) requireValues(s testSite, want ...string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), soon)
	defer cancel()
	r, err := w.connect(s).Reader(ctx, "calls", client.StartAt(client.Earliest()), client.StopAtEnd())
	require.NoError(w.t, err)
	defer r.Close(ctx)
	var got []string
	for m, err := r.Receive(ctx); !errors.Is(err, io.EOF); m, err = r.Receive(ctx) {
		require.NoError(w.t, err)
		got = append(got, string(m.Value))
	}
	require.ElementsMatch(w.t, want, got)
}

// get returns the status code and the body of a page of the admin port.
func (n *siteNode) get(path, token string) string {
	r, err := http.NewRequest(http.MethodGet, "http://"+n.broker.Load().AdminAddr()+path, nil)
	require.NoError(n.t, err)
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := (&http.Transport{DialContext: host.Network.DialContext, DisableKeepAlives: true}).RoundTrip(r)
	require.NoError(n.t, err)
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return fmt.Sprintf("%d %s", resp.StatusCode, body)
}
