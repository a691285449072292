package world

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/clocks"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/internal/sockets"
	"github.com/trunkline/trunkline/protocol"
)

const (
	clientPort, raftPort, adminPort, kafkaPort, mqttPort = 400, 401, 402, 403, 404 // below the ports that simnet assigns

	dataDir, caDir, tokensFile = "/var/lib/trunkline", "/ca", "/tokens"

	// smallRecord is limits.max_record, unless the cluster has large records.
	smallRecord  = 32 << 10
	segmentBytes = 128 << 10
	diskReserve  = 64 << 20

	// A broker with small budgets has memory for as many of its largest batches as a real one with 512 MiB has.
	smallMemoryBatches   = 96
	smallConnectionLimit = 100
)

// cluster is the brokers and their network. The world's mutex guards the fields from site on.
type cluster struct {
	network       simnet.Network
	links         links
	tcpBlocked    tcpFirewall
	image         *storefs.Mem // the disk of a new machine
	tls           *tls.Config
	sites         []*site
	store         objectstoretest.Memory
	archivedAt    time.Duration // the earliest time that the operator restores
	spoiledCopy   atomic.Bool   // see drill.spoiled
	memberChanges atomic.Int32  // the steps of changesMembers that are running

	*site       // the active one
	requests    map[string]bool
	reached     map[string]bool // see Report.Probes
	storeFaults []*storeFault
	promoting   bool
	liftings    []lifting
	copiedAt    time.Duration // the time of the state that the latest drill has restored
}

func brokerAddr(host int) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, byte(host)}) }

func endpoint(host int, port uint16) string {
	return netip.AddrPortFrom(brokerAddr(host), port).String()
}

func (n *node) endpoint(port uint16) string {
	if port == raftPort {
		port = n.raftPort()
	}
	return endpoint(n.site.base+n.id, port)
}

func (s *site) member(id int) broker.Member {
	at := func(port uint16) string { return endpoint(s.base+id, port) }
	return broker.Member{ID: protocol.BrokerID(id), Listen: at(clientPort), Raft: at(raftPort), Admin: at(adminPort)}
}

// setUp starts the founders, and creates the identities and topics that the applications take for granted.
func (w *world) setUp() error {
	w.cluster = &cluster{image: storefs.NewMem(), requests: map[string]bool{}, reached: map[string]bool{}}
	w.network.SetLinks(w.links.condition)
	caFile, err := pki.EnsureCAAt(w.image, caDir, time.Now())
	if err != nil {
		return err
	}
	ca, err := w.image.ReadAll(caFile)
	if err = errors.Join(err, storefs.ReplaceFile(w.image, tokensFile, token("operator"), 0o600),
		storefs.ReplaceFile(w.image, archiveKeyFile, token("archive"), 0o600)); err != nil {
		return err
	}
	w.tls = &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}
	w.tls.RootCAs.AppendCertsFromPEM(ca)
	w.history.AccessControl, w.history.Kafka = w.config.Has("access"), w.config.Has("kafka")
	w.startSites()
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	for slices.ContainsFunc(w.liveNodes(), func(n *node) bool { return !n.ready() }) && ctx.Err() == nil {
		time.Sleep(50 * time.Millisecond)
	}
	if w.operator, err = w.connect(ctx, w.network.Process(operatorAddr), "operator", "operator"); err != nil {
		return fmt.Errorf("the cluster does not form: %w", err)
	}
	w.running.Go(func() { <-w.ctx.Done(); closing(w.operator) })
	return errors.Join(w.createIdentities(ctx), w.createOutputs(ctx), w.createRogueTopics(ctx), w.createStatusTopic(ctx), w.awaitArchive(ctx))
}

// brokerConfig makes limits and intervals so small that a few steps reach them.
func (w *world) brokerConfig(at *site, id int) broker.Config {
	cfg := broker.Config{
		Broker: protocol.BrokerID(id), DataDir: dataDir, Members: at.founders, TLS: broker.TLSConfig{DevDir: caDir},
		Limits: broker.LimitsConfig{
			MaxRecord: smallRecord, MaxBatch: segmentBytes, MaxStreams: w.config.Int("streams"), DiskReserve: diskReserve,
		},
		Raft: broker.RaftConfig{BulkBytes: 16 << 10, CompactBytes: 1 << 20, CompactAfter: 5 * time.Second},
		Topics: broker.TopicsConfig{
			SegmentBytes: segmentBytes, RetainEvery: time.Second, ScrubEvery: time.Minute, SleepAfter: w.config.Duration("sleep-after"),
		},
		Moves: broker.MovesConfig{CalmAfter: time.Second, RepairAfter: w.config.Duration("repair-after")},
	}
	if id > len(at.founders) {
		cfg.Members = []broker.Member{at.member(id)}
		for other := 1; other < id; other++ {
			cfg.Join = append(cfg.Join, endpoint(at.base+other, raftPort))
		}
	}
	if w.config.Has("large-records") {
		cfg.Limits.MaxRecord, cfg.Limits.MaxBatch, cfg.Topics.SegmentBytes = 512<<10, 1<<20, 1<<20
	}
	if w.config.Has("small-caches") {
		cfg.Limits.TailCache, cfg.Limits.KeyCache = 16<<10, 1<<20
		if id%2 == 0 { // The replicas of a key index then write their tables back at different commits.
			cfg.Limits.KeyCache = 32 << 10
		}
		cfg.Limits.ConnInFlight, cfg.Limits.PartitionPending = cfg.Limits.MaxBatch, cfg.Limits.MaxBatch
	}
	if w.config.Has("small-budgets") && len(w.rogues()) > 0 {
		cfg.Limits.MaxConnections, cfg.MQTT.MaxConnections = smallConnectionLimit, smallConnectionLimit
	}
	if w.config.Has("zones") {
		cfg.Zone, cfg.Moves.LeaderZone = zone(id), w.leaderZone()
	}
	if w.config.Has("access") {
		cfg.Auth = broker.AuthConfig{AccessControl: true, TokensFile: tokensFile}
	}
	if w.config.Has("kafka") {
		cfg.Kafka.Listen, cfg.Kafka.InitialRebalanceDelay = endpoint(at.base+id, kafkaPort), w.config.Duration("rebalance-delay")
		cfg.Kafka.ConsumerSessionTimeout = 6 * time.Second
	}
	if w.config.Has("mqtt") {
		cfg.MQTT.Listen, cfg.MQTT.EventsTopic = endpoint(at.base+id, mqttPort), eventsTopic
		cfg.MQTT.MaxSessionExpiry = sessionExpiry * time.Second
		if len(w.planned("mqtt-service")) > 0 {
			cfg.MQTT.Rules = append(cfg.MQTT.Rules, statusTopic+"/{key}="+statusTopic)
		}
		for _, s := range w.planned("create") {
			cfg.MQTT.Rules = append(cfg.MQTT.Rules, s.Text("topic")+"/{key}="+s.Text("topic"))
		}
		if rogues := w.rogues(); len(rogues) > 0 {
			for _, tenant := range append(rogues, "quiet") {
				cfg.MQTT.Rules = append(cfg.MQTT.Rules, tenant+".t/{key}="+tenant+".t")
			}
		}
	}
	w.addListeners(&cfg, at.base+id)
	return cfg
}

func zone(n int) string { return fmt.Sprint("zone", n%3) }

func token(identity string) []byte { return []byte(identity + "-0123456789abcdefghijklmnopqrstuv") }

// connect returns a native client.
func (w *world) connect(ctx context.Context, network sockets.Network, name, identity string, more ...client.Option) (*client.Client, error) {
	_, direct := network.(*simnet.Process) // see networkOf
	return client.Connect(ctx, w.seeds(clientPort, !direct), append(w.clientOptions(network, name, identity), more...)...)
}

func (w *world) clientOptions(network sockets.Network, name, identity string) []client.Option {
	opts := []client.Option{
		client.WithTLSConfig(w.tls), client.WithName(name), client.WithZone(zone(int(name[len(name)-1]))),
		client.WithLogger(w.logger(name, nil)), sockets.ClientOption(firewalledNetwork{network, &w.tcpBlocked}).(client.Option),
		sockets.BulkOption(w.config.Int("bulk-from")).(client.Option), clocks.ClientOption(w.clockOf(name).now).(client.Option),
	}
	if w.config.Has("access") {
		opts = append(opts, w.login(identity))
	}
	if w.config.Has("tcp") {
		opts = append(opts, client.WithTransport(client.TransportTCP))
	}
	return opts
}

// liveNodes returns the active site's brokers that have not been retired.
func (w *world) liveNodes() []*node { return w.nodesOf(w.activeSite()) }

func (w *world) nodesOf(s *site) []*node {
	return locked(w, func() []*node {
		return slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool { return n.retired })
	})
}

// endpoints returns the addresses that an administrator would give to applications: those of the cluster's members.
func (w *world) endpoints(port uint16) []string { return w.endpointsOf(w.activeSite(), port) }

func (w *world) endpointsOf(s *site, port uint16) (addrs []string) {
	for _, n := range w.nodesOf(s) {
		if locked(w, func() bool { return n.joined }) {
			addrs = append(addrs, n.endpoint(port))
		}
	}
	return addrs
}

// targets returns the brokers that an argument names.
func (c *call) targets(arg string) []*node {
	live := c.liveNodes()
	if c.Text(arg) == "all" {
		return live
	}
	next := slices.IndexFunc(live, func(n *node) bool { return n.id >= c.Int(arg) })
	return []*node{live[max(next, 0)]}
}
