package broker

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/controller"
	"github.com/trunkline/trunkline/broker/internal/meta"
	"github.com/trunkline/trunkline/broker/internal/planner"
	"github.com/trunkline/trunkline/protocol"
)

// Default ports of a broker.
const (
	DefaultPort      = 7400 // UDP: clients over QUIC
	DefaultRaftPort  = 7401 // TCP: brokers
	DefaultAdminPort = 7402 // TCP: admin HTTP
)

// MaxMembers bounds the initial members of a cluster: each of them votes in the metadata shard.
const MaxMembers = 7

// Config is everything a broker can be told. The zero value of a field means its default, which
// WithDefaults fills in, unless Load read it. Keys of the YAML file are the yaml tags; see Load for environment and flags.
type Config struct {
	Cluster string            `yaml:"cluster" doc:"cluster name; brokers with a different cluster name are refused"`
	Broker  protocol.BrokerID `yaml:"broker" doc:"ID of this broker, unique in the cluster, at least 1"`
	DataDir string            `yaml:"data_dir" doc:"directory for all of this broker's data"`
	Members []Member          `yaml:"members" doc:"the brokers that form the cluster at its first start"`

	Join []string `yaml:"join" doc:"Raft addresses of a running cluster to join at first start; members then lists only this broker"`
	Zone string   `yaml:"zone" doc:"rack or zone of this broker; replicas of a partition are spread over zones"`

	Listen      string `yaml:"listen" doc:"UDP address to bind for clients; default: this member's listen"`
	RaftListen  string `yaml:"raft_listen" doc:"TCP address to bind for brokers; default: this member's raft"`
	AdminListen string `yaml:"admin_listen" doc:"TCP address to bind for admin HTTP; default: this member's admin"`

	AdminTLS      bool `yaml:"admin_tls" doc:"serve HTTPS on the admin port, with this broker's certificate"`
	AdminLogin    bool `yaml:"admin_login" doc:"/metrics and /debug/pprof need a token whose identity may observe or administer the cluster"`
	AdminProfiles bool `yaml:"admin_profiles" doc:"also serve /debug/pprof to other machines, for identities that may administer the cluster"`

	AdminPublicMetrics bool `yaml:"admin_public_metrics" doc:"in strict mode too, /metrics names topics, subscriptions and accounts without a token"`

	AdminTrustedProxies string `yaml:"admin_trusted_proxies" doc:"address blocks, separated by commas, of proxies whose X-Forwarded-For the audit believes"`

	TLS    TLSConfig    `yaml:"tls"`
	Auth   AuthConfig   `yaml:"auth"`
	Limits LimitsConfig `yaml:"limits"`
	Log    LogConfig    `yaml:"log"`
	Raft   RaftConfig   `yaml:"raft"`
	Topics TopicsConfig `yaml:"topics"`
	Moves  MovesConfig  `yaml:"moves"`
	Alarms AlarmsConfig `yaml:"alarms"`

	// Logger, Registerer and Console are for programs that embed a broker; they have no key. nil means: made from Log,
	// a registry of the broker's own, and no console. A Registerer is for one broker at a time. The admin port serves
	// Console for every path that is not its own.
	Logger     *slog.Logger         `yaml:"-"`
	Console    http.Handler         `yaml:"-"`
	Registerer *prometheus.Registry `yaml:"-"`

	loaded bool            `yaml:"-"` // by Load: a 0 was written by somebody
	levels protocol.Levels `yaml:"-"` // that the broker understands; only tests set others than meta.Understood
}

// Member is one initial member, by the addresses at which others reach it.
type Member struct {
	ID     protocol.BrokerID `yaml:"id"`
	Listen string            `yaml:"listen"` // host:port, UDP
	Raft   string            `yaml:"raft"`   // host:port, TCP
	Admin  string            `yaml:"admin"`  // host:port, TCP
}

// TLSConfig names certificates. With everything empty a development CA is made in DevDir.
type TLSConfig struct {
	DevDir   string `yaml:"dev_dir" doc:"directory of the development CA, shared by local brokers; default: DATA_DIR/pki"`
	CA       string `yaml:"ca" doc:"PEM file of the CA that signed the certificates of all brokers"`
	Cert     string `yaml:"cert" doc:"PEM file of this broker's certificate (server and client usage)"`
	Key      string `yaml:"key" doc:"PEM file of the certificate's private key"`
	ClientCA string `yaml:"client_ca" doc:"PEM file; if set, clients must present a certificate signed by this CA"`
	CRL      string `yaml:"crl" doc:"PEM or DER file of revocation lists; certificates of clients and brokers in them are refused"`
}

// AuthConfig says who may connect.
type AuthConfig struct {
	TokensFile    string `yaml:"tokens_file" doc:"file with one token per line; each grants full access; if set, clients must send one of these or another token that the cluster knows"`
	AccessControl bool   `yaml:"access_control" doc:"start a new cluster with access control on; change it later with 'trunkline access on' or 'off'"`
	Anonymous     bool   `yaml:"anonymous" doc:"confirm that unauthenticated clients on other machines are meant to have full access"`
	OIDCIssuer    string `yaml:"oidc_issuer" doc:"URL of the identity provider whose tokens clients may present"`
	OIDCAudience  string `yaml:"oidc_audience" doc:"required audience of the provider's tokens"`
	OIDCCA        string `yaml:"oidc_ca" doc:"PEM file of the CA of the provider's certificate; default: the system's CAs"`
	AuditTopic    string `yaml:"audit_topic" doc:"topic for audit events (changes and denied requests), in addition to the log; created if missing"`
}

// LimitsConfig bounds what clients may ask for.
type LimitsConfig struct {
	MaxRecord        Bytes         `yaml:"max_record" doc:"largest record"`
	MaxBatch         Bytes         `yaml:"max_batch" doc:"maximum size of a record batch"`
	MaxConnections   int           `yaml:"max_connections" doc:"maximum client connections to this broker"`
	ForgetProducers  time.Duration `yaml:"forget_producers" doc:"a producer name unused for this long may be evicted to make room for a new one; 0: never"`
	HandshakeRate    int           `yaml:"handshake_rate" doc:"maximum handshakes per second for new clients; 0: no limit"`
	MaxStreams       int           `yaml:"max_streams" doc:"maximum concurrent streams per connection"`
	ConnInFlight     Bytes         `yaml:"connection_in_flight" doc:"maximum unacknowledged publish bytes per connection"`
	PartitionPending Bytes         `yaml:"partition_pending" doc:"maximum pending publish bytes per partition"`
	TailCache        Bytes         `yaml:"tail_cache" doc:"cache size for the newest records, shared by all partitions"`
	DiskReserve      Bytes         `yaml:"disk_reserve" doc:"publishes are refused when free disk space falls below this"`
}

// LogConfig shapes the log on standard error.
type LogConfig struct {
	Level  string `yaml:"level" doc:"debug, info, warn or error"`
	Format string `yaml:"format" doc:"text or json"`
}

// RaftConfig tunes replication. The defaults suit a local network.
type RaftConfig struct {
	Tick         time.Duration     `yaml:"tick" doc:"Raft clock; elections time out after 5 ticks, only a backstop for liveness"`
	SilentAfter  time.Duration     `yaml:"silent_after" doc:"a broker that a majority has not heard from for this long loses its leaderships"`
	BulkBytes    Bytes             `yaml:"bulk_bytes" doc:"large batches of one partition that come at once are written once, not twice, from this size on"`
	CompactBytes Bytes             `yaml:"compact_bytes" doc:"size at which the Raft log of one partition is compacted to half"`
	CompactAfter time.Duration     `yaml:"compact_after" doc:"Raft log that is older goes, unless a replica was away meanwhile"`
	SnapshotRate Bytes             `yaml:"snapshot_rate" doc:"bytes per second sent to new replicas and to those that lag"`
	RestoreFrom  protocol.BrokerID `yaml:"restore_from" doc:"broker whose copies replace a damaged journal although the others have no majority; 0: none"`
}

// TopicsConfig has the defaults of new topics, and how their records are kept.
type TopicsConfig struct {
	SegmentBytes        Bytes         `yaml:"segment_bytes" doc:"size of a log segment file"`
	RetainEvery         time.Duration `yaml:"retain_every" doc:"how often leaders apply retention by age"`
	ForgetSubscriptions time.Duration `yaml:"forget_subscriptions" doc:"subscriptions unused for this long are deleted; 0: never"`
	ScrubEvery          time.Duration `yaml:"scrub_every" doc:"how often all segments are read and checked for damage"`
	ScrubRate           Bytes         `yaml:"scrub_rate" doc:"bytes per second read while scrubbing"`
	SkipDamaged         bool          `yaml:"skip_damaged" doc:"start even if the only copy of a partition is damaged; that partition may stay offline"`
}

// MovesConfig bounds how replicas are moved. The broker that leads the metadata decides, so all should have the same.
type MovesConfig struct {
	Concurrent  int           `yaml:"concurrent" doc:"maximum concurrent replica moves in the cluster"`
	PerBroker   int           `yaml:"per_broker" doc:"maximum concurrent replica moves into, and out of, one broker"`
	Rate        Bytes         `yaml:"rate" doc:"bytes per second that a broker sends for rebalancing"`
	RepairAfter time.Duration `yaml:"repair_after" doc:"the replicas of a broker that is dead for this long are re-created on others"`
	KeepLeaders bool          `yaml:"keep_leaders" doc:"do not move leaderships back to their preferred brokers"`
	CalmAfter   time.Duration `yaml:"calm_after" doc:"rebalancing waits until all brokers have been alive for this long"`
}

// AlarmsConfig says where alarms go. The broker that leads the metadata watches the cluster, so all should have the same.
type AlarmsConfig struct {
	Topic   string `yaml:"topic" doc:"topic for the cluster's alarms, created if missing; empty: alarms are off"`
	Context string `yaml:"context" doc:"context file that the broker uses to monitor the cluster; default: context.json in data_dir"`

	Webhook           string `yaml:"webhook" doc:"URL to which alarm events are posted, in Alertmanager's webhook format"`
	WebhookHeaderFile string `yaml:"webhook_header_file" doc:"file with an HTTP header for the webhook, like 'Authorization: Bearer SECRET'"`
}

// checkWebhook refuses what can never be reached.
func (a *AlarmsConfig) checkWebhook() error {
	if a.Webhook == "" {
		return nil
	}
	u, err := url.Parse(a.Webhook)
	if err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https" {
		return keyErrorf("alarms.webhook", "%q is not an http:// or https:// URL", a.Webhook)
	}
	if strings.HasSuffix(u.Host, ":") { // a variable was empty: port 80 is somebody else's
		return keyErrorf("alarms.webhook", "%q has no port after the colon", a.Webhook)
	}
	if a.Topic == "" {
		return keyErrorf("alarms.webhook", "needs alarms.topic, without which there are no alarms")
	}
	return nil
}

func (m *MovesConfig) limits() planner.Limits {
	return planner.Limits{Concurrent: m.Concurrent, PerBroker: m.PerBroker, RepairAfter: m.RepairAfter, CalmAfter: m.CalmAfter}
}

// WithDefaults returns c with every unset field set.
func (c Config) WithDefaults() Config {
	if !c.loaded {
		c.setNumbers()
	}
	if len(c.Join) == 0 {
		c.Join = nil // an empty list says the same
	}
	c.Cluster = cmp.Or(c.Cluster, "trunkline")
	c.levels = cmp.Or(c.levels, meta.Understood())
	c.DataDir = cmp.Or(c.DataDir, "trunkline-data")
	if len(c.Members) == 0 {
		m := Member{ID: c.Broker, Listen: c.Listen, Raft: c.RaftListen, Admin: c.AdminListen}
		m.Listen = cmp.Or(m.Listen, hostPort("127.0.0.1", DefaultPort))
		m.Raft = cmp.Or(m.Raft, hostPort("127.0.0.1", DefaultRaftPort))
		m.Admin = cmp.Or(m.Admin, hostPort("127.0.0.1", DefaultAdminPort))
		c.Members = []Member{m}
	}
	if self, ok := c.Self(); ok {
		c.Listen = cmp.Or(c.Listen, self.Listen)
		c.RaftListen = cmp.Or(c.RaftListen, self.Raft)
		c.AdminListen = cmp.Or(c.AdminListen, self.Admin)
	}
	if c.TLS.CA == "" && c.TLS.DevDir == "" {
		c.TLS.DevDir = c.DataDir + "/pki"
	}
	c.Log.Level = cmp.Or(c.Log.Level, "info")
	c.Log.Format = cmp.Or(c.Log.Format, "text")
	return c
}

// setNumbers sets every number, size and duration that is 0 and has another default.
func (c *Config) setNumbers() {
	c.Broker = cmp.Or(c.Broker, 1)
	c.Limits.MaxRecord = cmp.Or(c.Limits.MaxRecord, protocol.DefaultMaxRecordBytes)
	c.Limits.MaxBatch = cmp.Or(c.Limits.MaxBatch, protocol.DefaultMaxBatchBytes)
	c.Limits.MaxConnections = cmp.Or(c.Limits.MaxConnections, 10_000)
	c.Limits.MaxStreams = cmp.Or(c.Limits.MaxStreams, 4096)
	c.Limits.ConnInFlight = cmp.Or(c.Limits.ConnInFlight, 32<<20)
	c.Limits.PartitionPending = cmp.Or(c.Limits.PartitionPending, 8<<20)
	c.Limits.TailCache = cmp.Or(c.Limits.TailCache, 64<<20)
	c.Limits.DiskReserve = cmp.Or(c.Limits.DiskReserve, 512<<20)
	c.Raft.Tick = cmp.Or(c.Raft.Tick, 500*time.Millisecond)
	c.Raft.SilentAfter = cmp.Or(c.Raft.SilentAfter, 400*time.Millisecond)
	c.Raft.BulkBytes = cmp.Or(c.Raft.BulkBytes, 128<<10)
	c.Raft.CompactBytes = cmp.Or(c.Raft.CompactBytes, 64<<20)
	c.Raft.CompactAfter = cmp.Or(c.Raft.CompactAfter, 10*time.Minute)
	c.Raft.SnapshotRate = cmp.Or(c.Raft.SnapshotRate, 64<<20)
	c.Topics.SegmentBytes = cmp.Or(c.Topics.SegmentBytes, 64<<20)
	c.Topics.RetainEvery = cmp.Or(c.Topics.RetainEvery, 30*time.Second)
	c.Topics.ScrubEvery = cmp.Or(c.Topics.ScrubEvery, controller.DefaultScrubEvery)
	c.Topics.ScrubRate = cmp.Or(c.Topics.ScrubRate, controller.DefaultScrubRate)
	c.Moves.Concurrent = cmp.Or(c.Moves.Concurrent, 8)
	c.Moves.PerBroker = cmp.Or(c.Moves.PerBroker, 2)
	c.Moves.Rate = cmp.Or(c.Moves.Rate, controller.DefaultMoveRate)
	c.Moves.RepairAfter = cmp.Or(c.Moves.RepairAfter, 10*time.Minute)
	c.Moves.CalmAfter = cmp.Or(c.Moves.CalmAfter, 10*time.Second)
}

func hostPort(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// Self returns the member entry of this broker.
func (c Config) Self() (Member, bool) {
	for _, m := range c.Members {
		if m.ID == c.Broker {
			return m, true
		}
	}
	return Member{}, false
}

// KeyError says which key of the configuration is wrong and why.
type KeyError struct {
	Key    string
	Reason string
}

func (e *KeyError) Error() string { return "configuration: " + e.Key + ": " + e.Reason }

func keyErrorf(key, format string, args ...any) error {
	return &KeyError{Key: key, Reason: fmt.Sprintf(format, args...)}
}

// Validate reports everything that is wrong with a configuration that has its defaults.
func (c Config) Validate() error {
	if _, err := c.TrustedProxies(); err != nil {
		return err
	}
	var errs []error
	check := func(ok bool, key, format string, args ...any) {
		if !ok {
			errs = append(errs, keyErrorf(key, format, args...))
		}
	}
	check(protocol.ValidName(c.Cluster), "cluster", "%q is not a name (letters, digits, '.', '_', '-')", c.Cluster)
	check(c.Broker > 0, "broker", "must be at least 1")
	errs = append(errs, c.validateMembers()...)
	for _, a := range []struct{ key, addr string }{
		{"listen", c.Listen}, {"raft_listen", c.RaftListen}, {"admin_listen", c.AdminListen},
	} {
		if err := checkAddr(a.addr); err != nil {
			errs = append(errs, keyErrorf(a.key, "%v", err))
		}
	}
	t := c.TLS
	own := t.CA != "" || t.Cert != "" || t.Key != ""
	check(!own || (t.CA != "" && t.Cert != "" && t.Key != ""), "tls", "ca, cert and key belong together: set all three or none")
	check(!own || t.DevDir == "", "tls.dev_dir", "contradicts tls.ca: development certificates are not generated when you configure your own")
	l := c.Limits
	check(l.MaxRecord > 0 && l.MaxRecord <= l.MaxBatch, "limits.max_record", "%v must be above 0 and at most limits.max_batch (%v)", l.MaxRecord, l.MaxBatch)
	check(l.MaxBatch <= protocol.MaxBatchBytesLimit, "limits.max_batch", "%v is above the protocol's %v", l.MaxBatch, Bytes(protocol.MaxBatchBytesLimit))
	check(l.MaxConnections > 0, "limits.max_connections", "must be above 0")
	check(l.ForgetProducers == 0 || l.ForgetProducers >= time.Hour, "limits.forget_producers", "%v is below 1h; 0s is never", l.ForgetProducers)
	check(l.HandshakeRate >= 0, "limits.handshake_rate", "must not be negative; 0 means no limit")
	check(l.MaxStreams > 1, "limits.max_streams", "must be above 1: the control stream counts")
	check(l.ConnInFlight >= l.MaxBatch, "limits.connection_in_flight", "%v must be at least limits.max_batch (%v)", l.ConnInFlight, l.MaxBatch)
	check(l.PartitionPending >= l.MaxBatch, "limits.partition_pending", "%v must be at least limits.max_batch (%v)", l.PartitionPending, l.MaxBatch)
	check(l.TailCache > 0, "limits.tail_cache", "must be above 0")
	check(l.DiskReserve > 0, "limits.disk_reserve", "must be above 0: a full disk stops every partition of the broker")
	check(c.Auth.AuditTopic == "" || protocol.ValidName(c.Auth.AuditTopic), "auth.audit_topic", "%q is not a name (letters, digits, '.', '_', '-')", c.Auth.AuditTopic)
	check(c.Alarms.Topic == "" || protocol.ValidName(c.Alarms.Topic), "alarms.topic", "%q is not a name (letters, digits, '.', '_', '-')", c.Alarms.Topic)
	check(c.Alarms.Topic == "" || c.Alarms.Topic != c.Auth.AuditTopic, "alarms.topic", "%q is auth.audit_topic too: each needs a topic of its own", c.Alarms.Topic)
	if err := c.Alarms.checkWebhook(); err != nil {
		errs = append(errs, err)
	}
	var level slog.Level
	check(level.UnmarshalText([]byte(c.Log.Level)) == nil, "log.level", "%q is none of debug, info, warn, error", c.Log.Level)
	check(c.Log.Format == "text" || c.Log.Format == "json", "log.format", "%q is neither text nor json", c.Log.Format)
	check(c.Raft.Tick >= 10*time.Millisecond && c.Raft.Tick <= time.Second, "raft.tick", "%v is outside 10ms to 1s", c.Raft.Tick)
	check(c.Raft.SilentAfter >= 100*time.Millisecond && c.Raft.SilentAfter < 5*c.Raft.Tick, "raft.silent_after",
		"%v must be at least 100ms and below 5 ticks (%v), the election timeout", c.Raft.SilentAfter, 5*c.Raft.Tick)
	check(c.Raft.BulkBytes >= 1<<10, "raft.bulk_bytes", "%v is below 1KiB", c.Raft.BulkBytes)
	check(c.Raft.CompactBytes >= 1<<20, "raft.compact_bytes", "%v is below 1MiB", c.Raft.CompactBytes)
	check(c.Raft.CompactAfter >= time.Second, "raft.compact_after", "%v is below 1s", c.Raft.CompactAfter)
	check(c.Raft.SnapshotRate >= 1<<20, "raft.snapshot_rate", "%v is below 1MiB a second", c.Raft.SnapshotRate)
	check(c.Topics.SegmentBytes >= l.MaxBatch, "topics.segment_bytes", "%v is below limits.max_batch (%v): a batch never crosses a segment", c.Topics.SegmentBytes, l.MaxBatch)
	check(c.Topics.RetainEvery >= 100*time.Millisecond, "topics.retain_every", "%v is below 100ms", c.Topics.RetainEvery)
	check(c.Topics.ForgetSubscriptions == 0 || c.Topics.ForgetSubscriptions >= time.Hour, "topics.forget_subscriptions",
		"%v is below 1h; 0s is never", c.Topics.ForgetSubscriptions)
	check(c.Topics.ScrubEvery >= time.Second, "topics.scrub_every", "%v is below 1s", c.Topics.ScrubEvery)
	check(c.Moves.Concurrent > 0 && c.Moves.Concurrent <= planner.MaxConcurrent, "moves.concurrent", "%d is outside 1 to %d", c.Moves.Concurrent, planner.MaxConcurrent)
	check(c.Moves.PerBroker > 0, "moves.per_broker", "must be above 0")
	check(c.Moves.Rate >= 1<<20, "moves.rate", "%v is below 1MiB a second", c.Moves.Rate)
	check(c.Moves.RepairAfter >= time.Second, "moves.repair_after", "%v is below 1s: every restart would move replicas", c.Moves.RepairAfter)
	check(c.Moves.CalmAfter >= 0, "moves.calm_after", "must not be negative")
	check(len(c.Zone) <= meta.MaxZoneBytes, "zone", "is longer than %d bytes", meta.MaxZoneBytes)
	check(c.Topics.ScrubRate >= 1<<20, "topics.scrub_rate", "%v is below 1MiB a second", c.Topics.ScrubRate)
	return errors.Join(errs...)
}

func (c Config) validateMembers() []error {
	var errs []error
	if len(c.Members) > MaxMembers {
		errs = append(errs, keyErrorf("members", "%d is above %d: each initial member votes in the metadata shard", len(c.Members), MaxMembers))
	}
	for i, addr := range c.Join {
		if err := checkAdvertised(addr, true); err != nil {
			errs = append(errs, keyErrorf(fmt.Sprintf("join[%d]", i), "%v", err))
		}
	}
	if len(c.Join) > 0 && len(c.Members) > 1 {
		errs = append(errs, keyErrorf("join", "contradicts members: a broker that joins knows no other member than itself; the cluster tells it the others"))
	}
	if _, ok := c.Self(); !ok && c.Broker > 0 {
		errs = append(errs, keyErrorf("members", "broker %d is not among them", c.Broker))
	}
	var ids []protocol.BrokerID
	seen := map[string]protocol.BrokerID{}
	for i, m := range c.Members {
		key := fmt.Sprintf("members[%d]", i)
		if m.ID == 0 {
			errs = append(errs, keyErrorf(key+".id", "must be at least 1"))
		}
		if slices.Contains(ids, m.ID) {
			errs = append(errs, keyErrorf(key+".id", "%d is listed twice", m.ID))
		}
		ids = append(ids, m.ID)
		for _, a := range []struct{ name, net, addr string }{{"listen", "udp", m.Listen}, {"raft", "tcp", m.Raft}, {"admin", "tcp", m.Admin}} {
			if err := checkAdvertised(a.addr, len(c.Members) > 1 || len(c.Join) > 0); err != nil {
				errs = append(errs, keyErrorf(key+"."+a.name, "%v", err))
				continue
			}
			if other, dup := seen[a.net+a.addr]; dup && !portZero(a.addr) {
				errs = append(errs, keyErrorf(key+"."+a.name, "%s is also an address of broker %d", a.addr, other))
			}
			seen[a.net+a.addr] = m.ID
		}
	}
	return errs
}

func portZero(addr string) bool {
	_, port, _ := net.SplitHostPort(addr)
	return port == "0"
}

func checkAddr(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%q is not host:port", addr)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return fmt.Errorf("%q has no port between 0 and 65535", addr)
	}
	return nil
}

// checkAdvertised refuses addresses that others cannot dial.
func checkAdvertised(addr string, others bool) error {
	if err := checkAddr(addr); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(addr)
	if ip := net.ParseIP(host); host == "" || (ip != nil && ip.IsUnspecified()) {
		return fmt.Errorf("%q cannot be dialled by others: name a host, and bind elsewhere with listen, raft_listen or admin_listen", addr)
	}
	if others && port == "0" {
		return fmt.Errorf("%q has port 0, which only a single-broker cluster may have", addr)
	}
	return nil
}

// newLogger builds the logger that the configuration asks for.
func (c Config) newLogger(w io.Writer) *slog.Logger {
	if c.Logger != nil {
		return c.Logger
	}
	var level slog.Level
	_ = level.UnmarshalText([]byte(c.Log.Level)) // Validate checked it
	opts := &slog.HandlerOptions{Level: level}
	if c.Log.Format == "json" {
		return slog.New(slog.NewJSONHandler(w, opts))
	}
	return slog.New(slog.NewTextHandler(w, opts))
}
