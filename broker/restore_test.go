package broker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/protocol"
)

const originalURL, copyURL = "file:///original", "file:///copy"

// beforeRaftTimeout is too short for an election that only Raft's own timeout begins.
const beforeRaftTimeout = 1500 * time.Millisecond

// drill is an archived cluster with the topic "calls", and its stores.
type drill struct {
	t        *testing.T
	original *testCluster
	stores   map[string]*objectstoretest.Memory
	// unreadable reports whether a broker of a copy fails to read an object of the original's archive.
	unreadable atomic.Pointer[func(id protocol.BrokerID, name string) bool]
}

func newDrill(t *testing.T, brokers int, change func(*Config)) *drill {
	d := &drill{t: t, stores: map[string]*objectstoretest.Memory{originalURL: {}, copyURL: {}}}
	require.NoError(t, writeFile("/key", []byte(strings.Repeat("k", 64))))
	host.Store = func(url string) objectstore.Store { return d.stores[url] }
	d.original = newClusterWith(t, brokers, func(c Config) Config {
		c.Archive.URL, c.Archive.KeyFile = originalURL, "/key"
		change(&c)
		return c
	})
	d.original.topic("calls", 1, uint32(min(brokers, 3)))
	return d
}

func unchangedConfig(*Config) {}

// archivedMoment returns a time at which everything that has happened can be restored.
func archivedMoment() string {
	time.Sleep(5 * time.Second)
	defer time.Sleep(time.Second)
	return time.Now().Format(time.RFC3339Nano)
}

// target returns a cluster with addresses for seven brokers, of which none runs.
func (d *drill) target() *testCluster {
	p := newCluster(d.t, 0)
	p.found(7)
	return p
}

// restoring makes a broker restore the original's archive, and fails the test if it writes there.
func (d *drill) restoring(c Config) Config {
	c.Restore = RestoreConfig{URL: originalURL, KeyFile: "/key"}
	c.machine.Store = func(url string) objectstore.Store {
		if url == copyURL {
			return d.stores[url]
		}
		return &objectstoretest.Faulty{Store: d.stores[originalURL], Intercept: func(_ context.Context, call objectstoretest.Call, do func() error) error {
			if call.Method != "Get" && call.Method != "List" {
				d.t.Errorf("the copy writes to its source: %+v", call)
			}
			if fails := d.unreadable.Load(); fails != nil && (*fails)(c.Broker, call.Name) {
				return errors.New("the store is down")
			}
			return do()
		}}
	}
	return c
}

// alone configures a copy on one broker.
func (d *drill) alone(p *testCluster) Config {
	cfg := d.restoring(p.config(1))
	cfg.Members = p.members[:1]
	return cfg
}

// openTogether opens brokers that wait for each other, and returns the simulated time from then until they are ready.
func (p *testCluster) openTogether(configs ...Config) time.Duration {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), soon)
	defer cancel()
	brokers, errs := make([]*Broker, len(configs)), make([]error, len(configs))
	var wg sync.WaitGroup
	for i, cfg := range configs {
		wg.Go(func() { brokers[i], errs[i] = Open(ctx, cfg) })
	}
	wg.Wait()
	for i, b := range brokers {
		if b != nil {
			p.brokers[configs[i].Broker] = b
		}
	}
	require.NoError(p.t, errors.Join(errs...))
	opened := time.Now()
	p.await("ready", p.ready)
	return time.Since(opened)
}

// asOperator runs a function with a client that has the operator token.
func (p *testCluster) asOperator(use func(context.Context, *client.Client)) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), soon)
	defer cancel()
	b := p.any()
	c, err := connect(ctx, []string{b.Addr()}, trust(b), client.WithToken(p.localTokenOf(b.cfg.Broker)))
	require.NoError(p.t, err)
	defer c.Close(ctx)
	use(ctx, c)
}

func (p *testCluster) addCalls(values ...string) (last client.Receipt) {
	p.asOperator(func(ctx context.Context, c *client.Client) {
		for _, v := range values {
			var err error
			last, err = c.Publish(ctx, "calls", client.Record{Value: []byte(v)})
			require.NoError(p.t, err)
		}
	})
	return last
}

func (p *testCluster) requireCalls(values ...string) {
	p.t.Helper()
	p.asOperator(func(ctx context.Context, c *client.Client) {
		require.Equal(p.t, values, readValues(ctx, p.t, c, "calls"))
	})
}

// awaitEqualCalls waits until n brokers have healthy and equal replicas of "calls".
func (p *testCluster) awaitEqualCalls(n int) {
	p.t.Helper()
	p.await("the replicas are equal", func() bool {
		im := p.any().meta.Image()
		calls, _ := im.TopicNamed("calls")
		hashes, most := map[[32]byte]int{}, 0
		for _, b := range p.brokers {
			if r, ok := b.controller.Get(protocol.TopicPartition{Topic: calls.ID}); ok && len(b.recovering()) == 0 {
				_, hash := r.FSM().Hash()
				hashes[hash]++
				most = max(most, hashes[hash])
			}
		}
		return most == n && len(im.Moves()) == 0 && p.isMeta(im)
	})
	p.requireRunning()
}

// consumeCall takes one message through a cursor and one through a work queue, and checks that both have an offset.
func consumeCall(ctx context.Context, t *testing.T, c *client.Client, offset protocol.Offset) {
	s, err := c.Subscribe(ctx, "calls", "cursor")
	require.NoError(t, err)
	m, err := s.Receive(ctx)
	require.NoError(t, err)
	require.Equal(t, offset, m.Offset)
	require.NoError(t, errors.Join(s.Ack(m), s.Close(ctx)))
	w, err := c.Worker(ctx, "calls", "queue")
	require.NoError(t, err)
	j, err := w.Receive(ctx)
	require.NoError(t, err)
	require.Equal(t, offset, j.Offset)
	require.NoError(t, errors.Join(w.Ack(j), w.Close(ctx)))
}

// The consumers have stopped before the cut, as in pulsar#10054, #19551 and #24300.
func TestACopyHasTheStateOfItsTime(t *testing.T) {
	simulate(t, func(t *testing.T) {
		d := newDrill(t, 3, func(c *Config) { c.Auth.AccessControl, c.MQTT.Listen = true, "127.0.0.1:0" })
		d.original.awaitIdentities(3)
		d.original.addCalls("a", "b", "c")
		var token string
		var key any
		groups := []client.GroupOffset{{Group: "billing", Offset: 2, Metadata: "note"}}
		device := func(p *testCluster, id string) (*mqtttest.Client, bool) {
			c := mqttDialer{t: t}.tcp(p.any())
			login := packet.Login{ClientID: []byte(id), Password: []byte(token)}
			return c, c.Connect(login, packet.Property{ID: packet.SessionExpiry, Number: 3600}).SessionPresent
		}
		d.original.asOperator(func(ctx context.Context, c *client.Client) {
			consumeCall(ctx, t, c, 0)
			_, err := c.Admin().ImportGroupOffsets(ctx, "calls", groups)
			require.NoError(t, err)
			_, err = c.Admin().CreateBucket(ctx, "kv", client.BucketSpec{})
			require.NoError(t, err)
			kv, err := c.Bucket(ctx, "kv")
			require.NoError(t, err)
			require.NoError(t, c.Transact(ctx, func(tx *client.Transaction) error {
				return errors.Join(tx.Put(kv, "k", []byte("v")), tx.PublishTo("calls", 0, client.Record{Value: []byte("d")}))
			}))
			key, err = kv.Get(ctx, "k")
			require.NoError(t, err)
			_, err = c.Admin().ChangeIdentity(ctx, "app", client.IdentityChange{Create: true, Grant: []client.Rule{{Role: protocol.RoleAdminister}}})
			require.NoError(t, err)
			token, err = c.Admin().AddToken(ctx, "app", client.TokenSpec{Name: "token"})
			require.NoError(t, err)
		})
		time.Sleep(time.Second)
		display, _ := device(d.original, "display")
		display.Subscribe("news", 1)
		display.Close()
		sensor, _ := device(d.original, "sensor")
		sensor.Publish(mqtttest.Message("news", "queued", 1))
		sensor.Close()
		at := archivedMoment()
		lost := d.original.addCalls("lost")
		d.original.asOperator(func(ctx context.Context, c *client.Client) {
			require.NoError(t, errors.Join(c.Admin().DeleteIdentity(ctx, "app"), c.Admin().DeleteTopic(ctx, "kv")))
		})

		p := d.target()
		p.members = p.members[2:6] // Only one ID is the same, and one broker has no vote.
		var configs []Config
		for _, m := range p.members {
			cfg := d.restoring(p.founder(m.ID))
			cfg.Restore.At, cfg.Restore.ReviveRevokedRights, cfg.MQTT.Listen = at, true, "127.0.0.1:0"
			configs = append(configs, cfg)
		}
		p.openTogether(configs...)
		for _, wrong := range [][]byte{nil, d.original.localTokenOf(1), d.original.localTokenOf(3)} {
			_, err := p.login(3, wrong)
			require.ErrorIs(t, err, protocol.ErrUnauthorized)
		}
		p.asOperator(func(ctx context.Context, c *client.Client) {
			consumeCall(ctx, t, c, 1)
			restored, err := c.Admin().GroupOffsets(ctx, "calls")
			require.NoError(t, err)
			require.Equal(t, groups, restored["calls"])
			kv, err := c.Bucket(ctx, "kv")
			require.NoError(t, err)
			same, err := kv.Get(ctx, "k")
			require.NoError(t, err)
			require.Equal(t, key, same)
		})
		display, present := device(p, "display")
		require.True(t, present)
		display.ExpectMessage("news", "queued")
		display.Close()
		require.Greater(t, p.addCalls("new").Offset, lost.Offset)
		p.requireCalls("a", "b", "c", "d", "new")
		p.awaitEqualCalls(3)
		require.Equal(t, 4, p.log.count("are valid again"))
		d.original.requireCalls("a", "b", "c", "d", "lost")
		d.original.requireRunning()
	})
}

// In litestream#781, nothing was backed up after a restore.
func TestACopyCanBeArchivedAndGrown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		d := newDrill(t, 3, unchangedConfig)
		d.original.addCalls("original")
		archivedMoment()
		d.original.closeAll()
		p := d.target()
		archived := func(c Config) Config { c.Archive.URL = copyURL; return c }
		require.Less(t, p.openTogether(archived(d.alone(p))), beforeRaftTimeout)
		p.addCalls("alone")
		p.openTogether(archived(d.restoring(p.joiner(2))), archived(p.joiner(3)))
		p.awaitEqualCalls(3)
		p.await("three voters", func() bool { return len(p.any().meta.Image().Meta.Replicas) == 3 })
		p.close(1)
		last := p.addCalls("grown")
		p.openTogether(archived(d.alone(p)))
		archivedMoment()
		p.closeAll()

		second := d.target()
		cfg := d.alone(second)
		cfg.Restore = RestoreConfig{URL: copyURL}
		cfg.Broker, cfg.Members = 2, second.members[1:2] // Its replica was added by a move.
		second.openTogether(cfg)
		require.Greater(t, second.addCalls("second").Offset, last.Offset+1)
		second.requireCalls("original", "alone", "grown", "second")
	})
}

func TestSeedsRestoreOneCutAndOnlyOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		d := newDrill(t, 3, unchangedConfig)
		d.original.addCalls("before")
		archivedMoment()
		p := d.target()
		seed := func(id protocol.BrokerID, disk int) Config { return d.restoring(p.seeded(id, disk)) }
		d.unreadable.Store(new(func(id protocol.BrokerID, name string) bool { return id == 3 && !strings.HasPrefix(name, "cuts") }))
		interrupted := make(chan error)
		go func() { interrupted <- p.waitsInVain(seed(3, 0)) }()
		require.Less(t, p.openTogether(seed(1, 0), seed(2, 0)), beforeRaftTimeout)
		d.original.addCalls("after")
		p.addCalls("copy")
		p.requireWaiting(3, "the store is down")
		<-interrupted
		_, err := Open(t.Context(), p.seeded(3, 0))
		require.ErrorContains(t, err, "unfinished restore")

		d.unreadable.Store(nil)
		p.openTogether(seed(3, 0))
		p.awaitEqualCalls(3)

		d.unreadable.Store(new(func(protocol.BrokerID, string) bool { return true }))
		p.close(1)
		p.openTogether(seed(1, 1))
		p.awaitEqualCalls(3)
		p.close(2)
		p.openTogether(p.seeded(2, 0))
		p.requireCalls("before", "copy")
		require.Equal(t, 3, p.log.count("msg=restored "))
	})
}

func TestARestoreRefusesMistakes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		d := newDrill(t, 1, unchangedConfig)
		d.original.addCalls("a")
		archivedMoment()
		require.NoError(t, writeFile("/other-key", []byte(strings.Repeat("o", 64))))
		original := d.original.any().cfg
		refused := func(reason string, change func(*Config)) {
			cfg := d.alone(d.target())
			change(&cfg)
			ctx, cancel := context.WithTimeout(t.Context(), soon)
			defer cancel()
			_, err := Open(ctx, cfg)
			require.ErrorContains(t, err, reason)
			require.True(t, errors.Is(err, ErrPermanent) || errors.As(err, new(*KeyError)), "%v", err)
		}
		refused("restore.key_file", func(c *Config) { c.Restore.KeyFile = "/other-key" })
		refused("restore.key_file", func(c *Config) { c.Restore.KeyFile = "" })
		refused("a copy keeps the name", func(c *Config) { c.Cluster = "other" })
		refused("oldest restorable", func(c *Config) { c.Restore.At = "1999-01-01T00:00:00Z" })
		refused("in the future", func(c *Config) { c.Restore.At = "2100-01-01T00:00:00Z" })
		refused("restore.at", func(c *Config) { c.Restore.At = "noon" })
		refused("is empty", func(c *Config) { c.Restore.URL = copyURL })
		refused("archive of its own", func(c *Config) { c.Archive.URL = originalURL + "/" })
		refused("archive of its own", func(c *Config) { c.Archive.URL, c.Archive.KeyFile = "file:///link-to-original", "/key" })
		refused("full access to anyone", func(c *Config) { c.Listen = ":99" })
		refused("belongs to a running cluster", func(c *Config) { c.Seeds, c.TLS = []string{original.RaftListen}, original.TLS })
		d.original.closeAll()
		refused("already holds a cluster", func(c *Config) { c.DataDir = original.DataDir })
		store := d.stores[originalURL]
		for _, name := range append(store.Names("commands/"), store.Names("bases/")...) {
			require.NoError(t, store.Delete(t.Context(), name))
		}
		refused("archive object ", unchangedConfig)
	})
}

func TestARestoreSurvivesAPowerLossAtEverySync(t *testing.T) {
	simulate(t, func(t *testing.T) {
		d := newDrill(t, 1, func(c *Config) { c.Auth.AccessControl = true })
		d.original.addCalls("a", "b")
		archivedMoment()
		d.original.closeAll()
		p, disk, random := d.target(), host.FS.(*storefs.Mem), rand.New(rand.NewPCG(1, 2))
		require.NoError(t, errors.Join(disk.RemoveAll(d.original.dir), disk.SyncDir("/")))
		var mu sync.Mutex
		var crashed []*storefs.Mem
		cfg := d.alone(p)
		cfg.machine.FS = storefs.Faulty(disk, func(op storefs.Op, _ string) error {
			mu.Lock()
			defer mu.Unlock()
			if (op == storefs.OpSync || op == storefs.OpSyncDir || op == storefs.OpDatasync) && p.log.count("serves clients") == 0 {
				crashed = append(crashed, disk.CrashClone(nil), disk.CrashClone(random))
			}
			return nil
		})
		p.openTogether(cfg)
		p.closeAll()
		require.Greater(t, len(crashed), 20)
		for i, left := range crashed {
			if testing.Short() && i%7 != 0 {
				continue
			}
			fmt.Fprintln(&p.log, "power loss", i)
			host.FS = left
			p.open(d.alone(p))
			_, err := p.login(1, nil)
			require.Error(t, err, "access control holds from the first moment")
			p.await("ready", p.ready)
			p.addCalls("c")
			p.requireCalls("a", "b", "c")
			requireMissing(t, cfg.DataDir+"/partitions/unreplicated")
			p.closeAll()
		}
	})
}

// A broker of an earlier timeline may return at the address of a member. Each then refuses the other's directory.
func TestABrokerOfAnEarlierTimelineStaysOut(t *testing.T) {
	simulate(t, func(t *testing.T) {
		d := newDrill(t, 3, unchangedConfig)
		d.original.addCalls("kept")
		at := archivedMoment()
		d.original.addCalls("lost")
		archivedMoment()
		d.original.closeAll()
		p := d.target()
		p.members = d.original.members
		var configs []Config
		for _, m := range p.members {
			cfg := d.restoring(p.founder(m.ID))
			cfg.TLS, cfg.Restore.At = d.original.config(m.ID).TLS, at
			configs = append(configs, cfg)
		}
		p.openTogether(configs...)
		p.close(3)
		stale := d.original.open(d.original.founder(3))
		time.Sleep(5 * time.Second)
		require.Len(t, stale.fatal, 1)
		require.ErrorContains(t, stale.Run(t.Context()), "another data directory")
		p.requireRunning()
		p.requireCalls("kept")
	})
}
