package fakebroker

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/internal/engine/transaction"
	"github.com/trunkline/trunkline/internal/ports"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Action is what a fault does to a batch.
type Action uint8

// The actions.
const (
	Append       Action = iota // as a broker should
	Refuse                     // do not append; answer with Fault.Code and end the stream
	RefuseStream               // do not append; end the stream with Fault.Code instead of answering
	Swallow                    // do not append, do not answer, break the stream
	LoseAck                    // append, then break the stream instead of answering
	LoseConn                   // append, then break the whole connection
	AppendRefuse               // append, but answer with Fault.Code
	Panic                      // append, then end the connection as a broker does after a panic
)

// Fault is an action with its code.
type Fault struct {
	Action Action
	Code   protocol.Code
}

// Config configures a Cluster.
type Config struct {
	Nodes int
	// Network is the simulated network on which the nodes listen. If it is nil, they use the loopback interface.
	Network *simnet.Network
	// TCP makes the nodes serve TCP too.
	TCP bool
	// HelloDelay postpones the answer to each hello.
	HelloDelay time.Duration
	// ConsumeOpened is called before a consume stream is answered. It may end the stream.
	ConsumeOpened func(end func(*protocol.Error))
	// Produce is asked about every batch that a leader reads. Called without locks. May be nil.
	Produce func(tp protocol.TopicPartition, h batch.Header) Fault
	// Transaction is asked about every attempt to commit a transaction, and may return Append, Refuse, Swallow, LoseAck
	// or AppendRefuse. It is called without locks, and may be nil.
	Transaction func(*wire.CommitTransaction) Fault
	// AlterCursor may refuse a change of a cursor. It is called without locks, and may be nil.
	AlterCursor func() error
	// AccessChanged may replace the answer to a change of an identity that has been made. It may be nil.
	AccessChanged func() error
	// Opening is told of every produce stream before it is answered. Called without locks. May be nil.
	Opening func()
	// Opened may change the answer to a ProduceOpen.
	Opened func(*wire.ProduceOpenOK)
	// CommitLimit, unless 0, is the offset up to which a partition's first leader commits acknowledgements. A higher
	// one makes it lose the partition to the next node before it has confirmed anything more.
	CommitLimit protocol.Offset
	// Lagging makes NotLeader answers come without a hint.
	Lagging bool
	// NoRelays makes each node serve only the partitions that it leads, as if it could not reach the others.
	NoRelays bool
	// Lacks is a feature of the protocol that the nodes do not speak, like brokers before release 0.4.
	Lacks string
	// SendsAllTopics makes the nodes push the metadata of every topic, whichever a client uses.
	SendsAllTopics bool
	// Rests lets clients ping rarely (protocol.FeatureRest). It cannot be combined with HeartbeatLost.
	Rests bool
	// MaxConsumers bounds the consumers of one subscription on a node. The default is the broker's.
	MaxConsumers int
	// MaxGrace caps what a consumer may take to release without asking for more; 0: no cap.
	MaxGrace time.Duration
	// Heartbeat is told to clients; default 500 ms.
	Heartbeat time.Duration
	// MaxRecordBytes is told to clients; default the protocol's.
	MaxRecordBytes uint32
	// MaxBatchBytes is reported to clients and enforced. The default is the protocol's.
	MaxBatchBytes uint32
	// MaxStreams bounds the streams of one connection, its control stream included; default 4096.
	MaxStreams int64
	// Dialled is called for every handshake, with whether the client presented this node's address token. It may be
	// nil.
	Dialled func(known bool)
	// DeliverAfter is how long after an activation, and two pings of the client, a node begins to deliver; 0: at once.
	DeliverAfter time.Duration
	// ClockAhead is added to the time that nodes report to clients.
	ClockAhead time.Duration
	// Altering is called before a node changes cursors for a request. It may call the Cluster. May be nil.
	Altering func()
	// Renewed is called for every renewal of a lease, with whether it came before the lease ended. It may be nil.
	Renewed func(inTime bool)
	// Confirm overrides whether the starts of a frame's messages must be confirmed. It may be nil.
	Confirm func(*wire.Jobs) bool
	// Reported is called for every message whose renewal carries a text. It may be nil.
	Reported func(o protocol.Offset, text string)
	// HeartbeatLost is the silence after which a node gives a client up; 0: it does not.
	HeartbeatLost time.Duration
	// Unfinalized makes a cluster that is still at the level of the previous release.
	Unfinalized bool
	// Refused is called for each stream and batch that a node refuses, except by a fault, and for each client that it
	// gives up on. It may be nil.
	Refused func(*protocol.Error)
	// Subscribed is told of every client that asked a node for its images. May be nil.
	Subscribed func(id protocol.BrokerID)
	// KeyRequest is called for every request on a key stream, with the node that serves it. If it returns false, the
	// request is never answered. It is called without locks, and may be nil.
	KeyRequest func(id protocol.BrokerID, r *wire.KeyRequest) bool
	// AdmitKeyRequest may refuse a request on a key stream, as a quota does. It may be nil.
	AdmitKeyRequest func(r *wire.KeyRequest) error
	// Pinged is told of every ping that a node read. May be nil.
	Pinged func(id protocol.BrokerID)
}

// Cluster is a set of nodes and what they share.
type Cluster struct {
	udpBlocked  atomic.Bool
	connections atomic.Uint64 // accepted so far

	cfg    Config
	ca     []byte
	server *tls.Config
	dir    string // to which the nodes' ports belong

	mu        sync.Mutex // guards the following
	nodes     map[protocol.BrokerID]*node
	version   uint64
	timeline  timeline
	topics    map[string]*topic
	nextTopic protocol.TopicID
	producers map[string]*wire.InitProducerOK
	nextID    protocol.ProducerID
	requests  map[uint64]string
	states    map[protocol.BrokerID]protocol.BrokerState // active if missing
	level     protocol.Level                             // of the cluster
	managers  map[protocol.BrokerID]*managers
	streams   map[*stream]*session
	access    governance
	closed    bool

	coordinator  *transaction.Coordinator // nil until it is needed
	transactions topic                    // the coordinator's
}

type topic struct {
	id       protocol.TopicID
	name     string
	config   wire.TopicConfig
	replicas uint32
	growth   wire.Growth

	deadLettersOf protocol.TopicID // the topic with which it is deleted, or 0
	parts         []*partition
	filters       map[string]string // the key filters of exclusive subscriptions, by name
}

// New starts the nodes.
func New(cfg Config) (*Cluster, error) {
	cfg.Heartbeat = cmp.Or(cfg.Heartbeat, 500*time.Millisecond)
	cfg.MaxRecordBytes = cmp.Or(cfg.MaxRecordBytes, protocol.DefaultMaxRecordBytes)
	cfg.MaxBatchBytes = cmp.Or(cfg.MaxBatchBytes, protocol.DefaultMaxBatchBytes)
	cfg.MaxStreams = cmp.Or(cfg.MaxStreams, 4096)
	c := &Cluster{
		cfg: cfg, nodes: make(map[protocol.BrokerID]*node), topics: make(map[string]*topic),
		producers: make(map[string]*wire.InitProducerOK), requests: make(map[uint64]string), states: make(map[protocol.BrokerID]protocol.BrokerState),
		managers: make(map[protocol.BrokerID]*managers), streams: make(map[*stream]*session),
		level: levelNewest,
	}
	c.access.rebuild()
	if cfg.Unfinalized {
		c.level = levelSafeguards
	}
	if err := c.Certify(); err != nil {
		return nil, err
	}
	addrs, err := c.reserveAddrs()
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("fakebroker: %w", err)
	}
	for i, addr := range addrs {
		n := &node{c: c, id: protocol.BrokerID(i + 1)}
		c.nodes[n.id] = n
		c.startManagers(n.id)
		if err := n.listen(addr.String()); err != nil {
			c.Close()
			return nil, err
		}
	}
	return c, nil
}

// reserveAddrs returns an address for each node that nobody else takes while the node is down.
func (c *Cluster) reserveAddrs() (addrs []netip.AddrPort, err error) {
	if c.cfg.Network != nil {
		return slices.Repeat([]netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:0")}, c.cfg.Nodes), nil
	}
	if c.dir, err = os.MkdirTemp("", "fakebroker"); err != nil {
		return nil, err
	}
	return ports.Reserve(c.dir, c.cfg.Nodes)
}

// Certify makes a CA and a certificate for loopback. Nodes use it from their next start on, and none may start during
// the call. Strict clients refuse a server whose certificate is itself a CA.
func (c *Cluster) Certify() error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	caKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	ca := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "fakebroker CA"}, SubjectKeyId: []byte(rand.Text()[:20]),
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	leaf := &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "fakebroker"}, NotBefore: ca.NotBefore, NotAfter: ca.NotAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	caDER, caErr := x509.CreateCertificate(rand.Reader, ca, ca, &caKey.PublicKey, caKey)
	der, err := x509.CreateCertificate(rand.Reader, leaf, ca, &key.PublicKey, caKey)
	if err = errors.Join(caErr, err); err != nil {
		return err
	}
	c.ca = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: caDER})
	c.server = &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		NextProtos:   []string{protocol.ALPN}, MinVersion: tls.VersionTLS13,
	}
	return nil
}

// CA returns the certificate authority in PEM.
func (c *Cluster) CA() []byte { return c.ca }

// TLS returns a client's configuration that trusts the nodes.
func (c *Cluster) TLS() *tls.Config {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(c.ca)
	return &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS13}
}

// Addrs returns the nodes' addresses in the order of their IDs.
func (c *Cluster) Addrs() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return xslices.Map(slices.Sorted(maps.Keys(c.nodes)), func(id protocol.BrokerID) string { return c.nodes[id].addr })
}

// Close kills all nodes and waits for their goroutines.
func (c *Cluster) Close() {
	c.mu.Lock()
	c.closed = true
	for _, t := range c.topics {
		for _, p := range t.parts {
			p.stopMaintenance()
		}
	}
	c.mu.Unlock()
	for id := range c.snapshot() {
		c.Kill(id)
	}
	c.stopCoordinator()
	_ = os.RemoveAll(c.dir)
}

func (c *Cluster) snapshot() map[protocol.BrokerID]*node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.nodes)
}

func (c *Cluster) node(id protocol.BrokerID) *node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[id]
}

// Kill ends a node as SIGKILL does: it notifies nobody, and its port is closed.
func (c *Cluster) Kill(id protocol.BrokerID) {
	c.node(id).kill()
	c.endBrokenRelays()
	c.stopManagers(id)
}

// Restart starts a killed node again at its old address.
func (c *Cluster) Restart(id protocol.BrokerID) error {
	n := c.node(id)
	c.startManagers(id)
	return n.listen(n.addr)
}

// Stop makes a node drop all packets, as after SIGSTOP. Its managers keep running.
func (c *Cluster) Stop(id protocol.BrokerID) {
	c.node(id).stopped.Store(true)
	c.endBrokenRelays()
}

// Continue undoes Stop.
func (c *Cluster) Continue(id protocol.BrokerID) { c.node(id).stopped.Store(false) }

// Blank sets whether a node knows nothing of the cluster, like a broker that has just started, and pushes the result.
func (c *Cluster) Blank(id protocol.BrokerID, blank bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.nodes[id]
	n.blank = blank
	n.push(c.news)
}

// CutOff separates a node from the others, not from its clients: it leads and relays nothing, and knows of no leader.
func (c *Cluster) CutOff(id protocol.BrokerID) {
	c.mu.Lock()
	c.nodes[id].cutOff = true
	c.mu.Unlock()
	c.endBrokenRelays()
}

// DropConns breaks all connections of a node, which keeps running.
func (c *Cluster) DropConns(id protocol.BrokerID) { c.node(id).dropConns() }

// Leave makes a node tell its clients that it is going to leave. It keeps running until it is killed.
func (c *Cluster) Leave(id protocol.BrokerID, grace time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := wire.AppendFrame(nil, protocol.KindGoAway, &wire.GoAway{Reason: "test", GraceMillis: uint32(grace.Milliseconds())})
	c.nodes[id].pushAll(f)
}

// CreateTopic creates a topic with partitions led by the nodes in turn.
func (c *Cluster) CreateTopic(name string, partitions int) protocol.TopicID {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.createTopic(name, partitions)
	c.publish()
	return t.id
}

func (c *Cluster) createTopic(name string, partitions int) *topic {
	c.nextTopic++
	t := &topic{id: c.nextTopic, name: name}
	c.topics[name] = t
	c.grow(t, partitions)
	return t
}

func (c *Cluster) grow(t *topic, partitions int) {
	ids := slices.Sorted(maps.Keys(c.nodes))
	if n := len(t.parts); n > 0 && n < partitions {
		t.growth = t.growth.Extend(n, time.Now().Add(c.cfg.ClockAhead).UnixMilli())
	}
	for i := len(t.parts); i < partitions; i++ {
		tp := protocol.TopicPartition{Topic: t.id, Partition: protocol.Partition(i)}
		t.parts = append(t.parts, c.foundPartition(tp, ids[i%len(ids)]))
	}
	if t.config.Compacted {
		t.configure(t.config)
	}
}

// Configure replaces the settings of a topic without checking them, so it can stand for a broker of a later release.
func (c *Cluster) Configure(name string, config wire.TopicConfig) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.topics[name].configure(config)
	c.publish()
}

// AddPartitions grows a topic.
func (c *Cluster) AddPartitions(name string, partitions int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.grow(c.topics[name], partitions)
	c.publish()
}

// DeleteTopic deletes a topic.
func (c *Cluster) DeleteTopic(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deleteTopic(name)
}

func (c *Cluster) deleteTopic(name string) {
	t := c.topics[name]
	delete(c.topics, name)
	for _, p := range t.parts {
		p.lead(0, p.st.Epoch)
		p.stopMaintenance()
		close(p.appended)
	}
	if dead := c.topics[protocol.DefaultDeadLetterTopic(name)]; dead != nil && dead.deadLettersOf == t.id {
		c.deleteTopic(dead.name)
	}
	c.publish()
}

func (c *Cluster) info(t *topic, ids []protocol.BrokerID) *wire.TopicInfo {
	info := &wire.TopicInfo{ID: t.id, Name: t.name, Config: t.config, Replicas: t.replicas, Growth: t.growth}
	for _, p := range t.parts {
		info.Partitions = append(info.Partitions, wire.PartitionInfo{
			Partition: p.tp.Partition, Replicas: ids, Leader: p.leader, Epoch: p.st.Epoch,
		})
	}
	return info
}

// named describes the topic with a name, or returns nil. The caller holds mu.
func (c *Cluster) named(name string) *wire.TopicInfo {
	if t := c.topics[name]; t != nil {
		return c.info(t, nil)
	}
	return nil
}

// topic finds a topic by its ID. An unknown one has no name and no partitions. The caller holds mu.
func (c *Cluster) topic(id protocol.TopicID) *topic {
	if id == transactionsTopic {
		return &c.transactions
	}
	for _, t := range c.topics {
		if t.id == id {
			return t
		}
	}
	return &topic{}
}

// partition finds a partition. The caller holds mu.
func (c *Cluster) partition(tp protocol.TopicPartition) (*partition, error) {
	if parts := c.topic(tp.Topic).parts; int(tp.Partition) < len(parts) {
		return parts[tp.Partition], nil
	}
	return nil, protocol.Errorf(protocol.CodeTopicNotFound, "no partition %s", tp)
}

// Leader returns who leads a partition.
func (c *Cluster) Leader(topic string, p protocol.Partition) protocol.BrokerID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.topics[topic].parts[p].leader
}

// Move gives a partition another leader under the next epoch. announce pushes it to all clients of
// living nodes; without it they learn it from refusals, or from Announce.
func (c *Cluster) Move(topic string, p protocol.Partition, to protocol.BrokerID, announce bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	part := c.topics[topic].parts[p]
	part.lead(to, part.st.Epoch+1)
	if announce {
		c.announce(part)
	}
}

// Announce pushes who leads the partitions of a topic to all clients of living nodes.
func (c *Cluster) Announce(topic string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.announce(c.topics[topic].parts...)
}

// FailOver gives everything that a node leads to the others in turn, and pushes it.
func (c *Cluster) FailOver(from protocol.BrokerID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	to := xslices.Filter(slices.Sorted(maps.Keys(c.nodes)), func(id protocol.BrokerID) bool { return id != from && c.nodes[id].up() })
	var moved []*partition
	for _, t := range c.topics {
		for _, p := range t.parts {
			if p.leader == from && len(to) > 0 {
				p.lead(to[len(moved)%len(to)], p.st.Epoch+1)
				moved = append(moved, p)
			}
		}
	}
	c.announce(moved...)
}

// Entry is one record of a log.
type Entry struct {
	Offset   protocol.Offset
	Producer protocol.ProducerID
	Epoch    protocol.ProducerEpoch
	Sequence protocol.Sequence
	Key      string
	Value    string
}

// Log returns the records of a partition. It omits those that are compacted, aborted, or not yet stable.
func (c *Cluster) Log(topic string, p protocol.Partition) []Entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	var list []Entry
	part := c.topics[topic].parts[p]
	for _, b := range part.log {
		if b.BaseOffset >= part.st.Stable() || part.st.Aborted(b.BaseOffset) {
			continue
		}
		it, err := batch.Records(b.bytes, batch.ReadOptions{})
		if err != nil {
			panic(fmt.Sprintf("fakebroker: unreadable batch in the log: %v", err))
		}
		h := it.Header()
		for i := protocol.Offset(0); ; i++ {
			r, ok := it.Next()
			if !ok {
				break
			}
			list = append(list, Entry{
				Offset: h.BaseOffset + i, Producer: h.Producer, Epoch: h.ProducerEpoch,
				Sequence: h.BaseSequence + protocol.Sequence(i), Key: string(r.Key), Value: string(r.Value),
			})
		}
	}
	return list
}

// Append puts a batch into a partition's log as it is: nobody checks the records in it.
func (c *Cluster) Append(topic string, p protocol.Partition, b []byte) error {
	h, err := batch.ParseHeader(b)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err = c.topics[topic].parts[p].append(b, h)
	return err
}

// Forget makes a partition forget all anonymous producers.
func (c *Cluster) Forget(topic string, p protocol.Partition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	part := c.topics[topic].parts[p]
	part.rebuildState(part.st.Next, protocol.ProducerID.Named)
	part.evicted = true
}

// Truncate removes whole batches below an offset, as retention does. A compacted topic keeps the latest record of each
// key.
func (c *Cluster) Truncate(topic string, p protocol.Partition, below protocol.Offset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.topics[topic].parts[p].truncate(below)
}

// Lose cuts a partition's log at an offset where a batch begins, cursors included, as when the disks of a majority are
// lost. The next leader does not know better. The topic must not be compacted.
func (c *Cluster) Lose(topic string, p protocol.Partition, from protocol.Offset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	part := c.topics[topic].parts[p]
	part.log = part.log[:part.search(from)]
	part.rebuildState(from, func(protocol.ProducerID) bool { return true })
	part.lead(part.leader, part.st.Epoch+1)
	c.announce(part)
}

// Replay makes a node serve its replicas to readers only up to an offset, as while it applies its log again; 0 ends
// that.
func (c *Cluster) Replay(id protocol.BrokerID, upTo protocol.Offset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[id].replayed = upTo
}

// Delivered returns how many bytes of batches consumers of a partition were sent.
func (c *Cluster) Delivered(topic string, p protocol.Partition) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.topics[topic].parts[p].delivered
}

// Cursor returns a subscription's committed position and newest activation.
func (c *Cluster) Cursor(topic string, p protocol.Partition, sub string) (protocol.Offset, protocol.Activation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cursor, _ := c.topics[topic].parts[p].st.Cursor(sub)
	return cursor.Offset, cursor.Activation
}

// HasCursor reports whether a subscription exists on a partition. It may exist before any consumer is activated.
func (c *Cluster) HasCursor(topic string, p protocol.Partition, sub string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, exists := c.topics[topic].parts[p].st.Cursor(sub)
	return exists
}

// Held returns how many messages of a partition are leased to workers.
func (c *Cluster) Held(topic string, p protocol.Partition, sub string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	t, _ := c.topics[topic].parts[p].st.QueueStats(sub)
	return int(t.Held)
}

// Policy returns the policy that a shared subscription was given on a partition, or the zero value if it has none.
func (c *Cluster) Policy(topic string, p protocol.Partition, sub string) (policy wire.Policy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cursor, _ := c.topics[topic].parts[p].st.Cursor(sub)
	_ = policy.Decode([]byte(cursor.Policy)) // fails only if there is none
	return policy
}
