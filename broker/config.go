package broker

import (
	"cmp"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"net/netip"

	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/cluster/machine"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/cluster/planner"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
)

// Default ports of a broker.
const (
	DefaultPort      = 7400 // UDP and TCP: clients
	DefaultRaftPort  = 7401 // TCP: brokers
	DefaultAdminPort = 7402 // TCP: admin HTTP
)

// MaxMembers is the maximum number of founders of a cluster. Each of them votes in the metadata shard.
const MaxMembers = 7

// Config is the configuration of a broker. A zero field stands for its default, which [Config.WithDefaults] fills in.
// The exception is a Config returned by [Load], in which a zero number means zero.
//
// The yaml tags are the keys of the configuration file, and the doc tags describe them. See [Key] for the corresponding
// environment variables and flags.
type Config struct {
	Cluster string            `yaml:"cluster" doc:"cluster name, which only a copy can change; brokers with a different cluster name are refused"`
	Broker  protocol.BrokerID `yaml:"broker" doc:"ID of this broker, unique in the cluster, at least 1; its data directory keeps it for life"`
	DataDir string            `yaml:"data_dir" doc:"directory for all of this broker's data"`

	CopyOf          string   `yaml:"copy_of" doc:"name of the cluster from which data_dir was copied; the copy becomes a separate cluster, for good"`
	ConfirmOriginal []string `yaml:"confirm_original" doc:"codes from the errors of brokers that were refused as copies, but whose data directories are the real ones"`

	Seeds     []string `yaml:"seeds" doc:"hosts or Raft addresses of up to 7 brokers that found the cluster and through which others find it; the same on all brokers"`
	Advertise string   `yaml:"advertise" doc:"host name or IP address at which clients and other brokers reach this broker"`

	Members []Member `yaml:"members" doc:"the advertised addresses of this broker or, instead of seeds, of the 1 to 7 brokers that act as seeds"`

	Join []string `yaml:"join" doc:"another name for seeds, which needs the ports; members then lists only this broker"`
	Zone string   `yaml:"zone" doc:"rack or zone of this broker; replicas of a partition are spread over zones"`

	Listen      string `yaml:"listen" doc:"UDP and TCP address to bind for clients; default: this member's listen"`
	ListenTCP   string `yaml:"listen_tcp" doc:"also accept clients on the TCP port with the number of listen: auto (if it is free), on or off"`
	RaftListen  string `yaml:"raft_listen" doc:"TCP address to bind for brokers; default: this member's raft"`
	AdminListen string `yaml:"admin_listen" doc:"TCP address to bind for admin HTTP; default: this member's admin"`

	AdminTLS      bool `yaml:"admin_tls" doc:"serve HTTPS on the admin port, with this broker's certificate"`
	AdminLogin    bool `yaml:"admin_login" doc:"/metrics and /debug/pprof need a token whose identity may observe or administer the cluster"`
	AdminProfiles bool `yaml:"admin_profiles" doc:"also serve /debug/pprof to other machines, for identities that may administer the cluster"`

	AdminAllowPlaintext bool `yaml:"admin_allow_plaintext" doc:"confirm that other machines may send passwords, tokens and records to the admin port without TLS"`

	AdminPublicMetrics bool `yaml:"admin_public_metrics" doc:"show the names of topics, subscriptions and accounts in /metrics without a token, even while access control is on"`

	AdminTrustedProxies string `yaml:"admin_trusted_proxies" doc:"address blocks, separated by commas, of proxies that serve HTTPS for the admin port, and whose X-Forwarded-For header is trusted"`

	Listeners []ListenerConfig `yaml:"listeners" doc:"further listeners, each with its own address, certificates and logins; see docs/networking.md"`

	TLS    TLSConfig    `yaml:"tls"`
	Auth   AuthConfig   `yaml:"auth"`
	Limits LimitsConfig `yaml:"limits"`
	Log    LogConfig    `yaml:"log"`
	Raft   RaftConfig   `yaml:"raft"`
	Topics TopicsConfig `yaml:"topics"`
	Moves  MovesConfig  `yaml:"moves"`
	Alarms AlarmsConfig `yaml:"alarms"`
	Kafka  KafkaConfig  `yaml:"kafka"`
	MQTT   MQTTConfig   `yaml:"mqtt"`

	Archive ArchiveConfig `yaml:"archive"`
	Restore RestoreConfig `yaml:"restore"`

	// The following fields are for programs that embed a broker, and have no configuration key.
	//
	// If Logger is nil, the broker creates one from Log. Console, if set, handles the requests to the admin port that
	// the broker does not handle itself. If Registerer is nil, the broker creates a registry; a registry can be used by
	// only one broker at a time.
	Logger     *slog.Logger         `yaml:"-"`
	Console    http.Handler         `yaml:"-"`
	Registerer *prometheus.Registry `yaml:"-"`

	loaded bool            `yaml:"-"` // by Load: a 0 was written by somebody
	levels protocol.Levels `yaml:"-"` // that the broker understands; only tests set others than meta.Understood

	unknownEnv []string `yaml:"-"` // variables with EnvPrefix that Load ignored

	warnings []KeyError `yaml:"-"` // of Check, for Open to log

	machine machine.Machine `yaml:"-"` // only tests set another than the real one
}

func init() {
	machine.Configure = func(config any, m machine.Machine) { config.(*Config).machine = m }
}

// Member is a founder of a cluster, with the addresses at which clients and other brokers reach it.
type Member struct {
	ID     protocol.BrokerID `yaml:"id"`
	Listen string            `yaml:"listen"` // host:port, UDP and TCP
	Raft   string            `yaml:"raft"`   // host:port, TCP
	Admin  string            `yaml:"admin"`  // host:port, TCP
}

// TLSConfig names the certificate files. Without CA, Cert and Key, the broker creates a development CA in DevDir.
type TLSConfig struct {
	DevDir   string `yaml:"dev_dir" doc:"directory of the development CA, shared by local brokers; default: DATA_DIR/pki"`
	CA       string `yaml:"ca" doc:"PEM file of the CA that signed the certificates of all brokers"`
	Cert     string `yaml:"cert" doc:"PEM file of this broker's certificate (server and client usage)"`
	Key      string `yaml:"key" doc:"PEM file of the certificate's private key"`
	ClientCA string `yaml:"client_ca" doc:"PEM file; if set, clients of the default listeners must present a certificate signed by this CA"`
	CRL      string `yaml:"crl" doc:"PEM or DER file of revocation lists; certificates of clients and brokers in them are refused"`
}

// AuthConfig controls how clients are authenticated and audited.
type AuthConfig struct {
	TokensFile    string `yaml:"tokens_file" doc:"file with one token, or sha256: and its hash, per line; each grants full access; if set, clients must send one of these or another token that the cluster knows"`
	AccessControl bool   `yaml:"access_control" doc:"turn access control on for the whole cluster, and keep it on"`
	Anonymous     bool   `yaml:"anonymous" doc:"let other machines reach the broker without access control, so that every client that it admits has full access"`
	OIDCIssuer    string `yaml:"oidc_issuer" doc:"URL of the identity provider whose tokens clients may present"`
	OIDCAudience  string `yaml:"oidc_audience" doc:"required audience of the provider's tokens"`
	OIDCCA        string `yaml:"oidc_ca" doc:"PEM file of the CA of the provider's certificate; default: the system's CAs"`
	AuditTopic    string `yaml:"audit_topic" doc:"topic for audit events (changes and denied requests), in addition to the log; created if missing"`

	OIDCClientID         string `yaml:"oidc_client_id" doc:"client ID with which the console logs users in at the provider"`
	OIDCClientSecretFile string `yaml:"oidc_client_secret_file" doc:"file with that client's secret; default: it is a public client"`
	OIDCScopes           string `yaml:"oidc_scopes" doc:"scopes that the console requests besides openid, separated by spaces"`
}

// LimitsConfig limits the resources that clients can use.
type LimitsConfig struct {
	MaxRecord        Bytes         `yaml:"max_record" doc:"maximum size of a record"`
	MaxBatch         Bytes         `yaml:"max_batch" doc:"maximum size of a record batch, up to 16MiB"`
	MaxConnections   int           `yaml:"max_connections" doc:"maximum client connections to this broker"`
	ForgetProducers  time.Duration `yaml:"forget_producers" doc:"a producer name unused for this long may be evicted to make room for a new one; 0: never"`
	HandshakeRate    int           `yaml:"handshake_rate" doc:"maximum handshakes per second for new clients; 0: no limit"`
	MaxStreams       int           `yaml:"max_streams" doc:"maximum concurrent streams per connection; a client needs one for each partition that it uses"`
	ConnInFlight     Bytes         `yaml:"connection_in_flight" doc:"maximum unacknowledged publish bytes per connection"`
	PartitionPending Bytes         `yaml:"partition_pending" doc:"maximum pending publish bytes per partition"`
	TailCache        Bytes         `yaml:"tail_cache" doc:"cache size for the newest records, shared by all partitions"`
	KeyCache         Bytes         `yaml:"key_cache" doc:"cache size for the key indexes of all compacted topics"`
	DiskReserve      Bytes         `yaml:"disk_reserve" doc:"publishes are refused when free disk space falls below this"`
}

// LogConfig configures the log, which is written to standard error.
type LogConfig struct {
	Level  string `yaml:"level" doc:"log level: debug, info, warn or error"`
	Format string `yaml:"format" doc:"log format: text or json; the log goes to standard error"`
}

// RaftConfig tunes replication. The defaults suit a local network.
type RaftConfig struct {
	Tick         time.Duration     `yaml:"tick" doc:"Raft tick; the election timeout of 5 ticks is only a fallback for the failure detector"`
	SilentAfter  time.Duration     `yaml:"silent_after" doc:"a broker that a majority has not heard from for this long loses its leaderships"`
	BulkBytes    Bytes             `yaml:"bulk_bytes" doc:"large batches of a partition are written to disk once instead of twice if one commit has this many bytes of them"`
	CompactBytes Bytes             `yaml:"compact_bytes" doc:"size at which the Raft log of one partition is compacted to half"`
	CompactAfter time.Duration     `yaml:"compact_after" doc:"age at which Raft log entries are discarded once they take 64 KiB, unless a replica was offline in that time"`
	SnapshotRate Bytes             `yaml:"snapshot_rate" doc:"bytes per second sent to new and lagging replicas"`
	RestoreFrom  protocol.BrokerID `yaml:"restore_from" doc:"broker whose copies replace a damaged journal even if the other brokers have no majority; 0: none"`
}

// TopicsConfig holds the defaults for new topics and controls how records are stored.
type TopicsConfig struct {
	SegmentBytes        Bytes         `yaml:"segment_bytes" doc:"size of a log segment file, unless the topic sets its own"`
	RetainEvery         time.Duration `yaml:"retain_every" doc:"how often leaders apply retention by age"`
	PauseRetention      bool          `yaml:"pause_retention" doc:"delete no records, subscriptions or Kafka offsets for their age; a restore pauses that by itself"`
	ForgetSubscriptions time.Duration `yaml:"forget_subscriptions" doc:"subscriptions unused for this long are deleted; 0: never"`
	KeepOutcomes        time.Duration `yaml:"keep_outcomes" doc:"how long message trace can tell how a job has ended"`
	KeepOutcomesBytes   Bytes         `yaml:"keep_outcomes_bytes" doc:"how much disk space those outcomes may take in each partition"`
	SleepAfter          time.Duration `yaml:"sleep_after" doc:"a partition that nobody uses for this long releases its memory until the next request"`
	ScrubEvery          time.Duration `yaml:"scrub_every" doc:"how often all segments are read and checked for damage"`
	ScrubRate           Bytes         `yaml:"scrub_rate" doc:"bytes per second read while scrubbing"`
	SkipDamaged         bool          `yaml:"skip_damaged" doc:"start even if the only copy of a partition is damaged; that partition may stay offline"`
}

// MovesConfig limits how replicas move between brokers. The settings of the metadata leader apply, so they should be
// the same on all brokers.
type MovesConfig struct {
	Concurrent  int           `yaml:"concurrent" doc:"maximum concurrent replica moves in the cluster, from 1 to 512; doubled for repairs"`
	PerBroker   int           `yaml:"per_broker" doc:"maximum concurrent replica moves into, and out of, one broker"`
	Rate        Bytes         `yaml:"rate" doc:"bytes per second that a broker sends for rebalancing"`
	RepairAfter time.Duration `yaml:"repair_after" doc:"the replicas of a broker that has been down for this long are re-created on other brokers"`
	KeepLeaders bool          `yaml:"keep_leaders" doc:"do not move leaderships back to their preferred brokers"`
	CalmAfter   time.Duration `yaml:"calm_after" doc:"rebalancing waits until all brokers have been alive for this long"`
	LeaderZone  string        `yaml:"leader_zone" doc:"the zone whose brokers should lead all partitions"`
}

// AlarmsConfig says where alarms are sent. The metadata leader monitors the cluster, so the settings should be the same
// on all brokers.
type AlarmsConfig struct {
	Topic   string `yaml:"topic" doc:"topic for the cluster's alarms, created if missing; empty: alarms are off"`
	Context string `yaml:"context" doc:"context file that the broker uses to monitor the cluster; default: context.json in data_dir"`

	Webhook           string `yaml:"webhook" doc:"URL to which alarm events are posted, in Alertmanager's webhook format"`
	WebhookHeaderFile string `yaml:"webhook_header_file" doc:"file with an HTTP header for the webhook, like 'Authorization: Bearer SECRET'"`
}

func (m *MovesConfig) limits() planner.Limits {
	return planner.Limits{Concurrent: m.Concurrent, PerBroker: m.PerBroker, RepairAfter: m.RepairAfter, CalmAfter: m.CalmAfter, LeaderZone: m.LeaderZone}
}

// WithDefaults returns a copy of c in which every unset field has its default.
func (c Config) WithDefaults() Config {
	if !c.loaded {
		c.setNumbers()
	}
	if len(c.Join) == 0 {
		c.Join = nil // an empty list says the same
	}
	if len(c.ConfirmOriginal) == 0 {
		c.ConfirmOriginal = nil
	}
	if len(c.Listeners) == 0 {
		c.Listeners = nil
	}
	if len(c.MQTT.Rules) == 0 {
		c.MQTT.Rules = nil
	}
	if len(c.MQTT.WebSocketOrigins) == 0 {
		c.MQTT.WebSocketOrigins = nil
	}
	c.MQTT.Topic = cmp.Or(c.MQTT.Topic, "mqtt")
	c.Archive.Site = cmp.Or(c.Archive.Site, defaultSite)
	c.Cluster = cmp.Or(c.Cluster, "trunkline")
	c.ListenTCP = cmp.Or(c.ListenTCP, tcpAuto)
	c.levels = cmp.Or(c.levels, meta.Understood())
	c.machine.FS = cmp.Or(c.machine.FS, storefs.OS)
	c.DataDir = cmp.Or(c.DataDir, "trunkline-data")
	if len(c.Seeds) == 0 {
		c.Seeds = nil
	}
	c.applyAdvertise()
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
	c.Archive.Buffer = cmp.Or(c.Archive.Buffer, defaultArchiveBuffer)
	c.Archive.Interval = cmp.Or(c.Archive.Interval, minArchiveInterval)
	c.Archive.Retention = cmp.Or(c.Archive.Retention, defaultArchiveRetention)
	c.Broker = cmp.Or(c.Broker, 1)
	c.Limits.MaxRecord = cmp.Or(c.Limits.MaxRecord, protocol.DefaultMaxRecordBytes)
	c.Limits.MaxBatch = cmp.Or(c.Limits.MaxBatch, protocol.DefaultMaxBatchBytes)
	c.Limits.MaxConnections = cmp.Or(c.Limits.MaxConnections, 10_000)
	c.Limits.MaxStreams = cmp.Or(c.Limits.MaxStreams, 4096)
	c.Limits.ConnInFlight = cmp.Or(c.Limits.ConnInFlight, 32<<20)
	c.Limits.PartitionPending = cmp.Or(c.Limits.PartitionPending, 8<<20)
	c.Limits.TailCache = cmp.Or(c.Limits.TailCache, 64<<20)
	c.Limits.KeyCache = cmp.Or(c.Limits.KeyCache, 64<<20)
	c.Limits.DiskReserve = cmp.Or(c.Limits.DiskReserve, 512<<20)
	c.Raft.Tick = cmp.Or(c.Raft.Tick, 500*time.Millisecond)
	c.Raft.SilentAfter = cmp.Or(c.Raft.SilentAfter, 400*time.Millisecond)
	c.Raft.BulkBytes = cmp.Or(c.Raft.BulkBytes, 128<<10)
	c.Raft.CompactBytes = cmp.Or(c.Raft.CompactBytes, 64<<20)
	c.Raft.CompactAfter = cmp.Or(c.Raft.CompactAfter, 10*time.Minute)
	c.Raft.SnapshotRate = cmp.Or(c.Raft.SnapshotRate, 64<<20)
	c.Kafka.setNumbers()
	c.MQTT.MaxSessionExpiry = cmp.Or(c.MQTT.MaxSessionExpiry, 7*24*time.Hour)
	c.MQTT.WillGrace = cmp.Or(c.MQTT.WillGrace, 30*time.Second)
	c.MQTT.MaxConnections = cmp.Or(c.MQTT.MaxConnections, 100_000)
	c.Topics.SegmentBytes = cmp.Or(c.Topics.SegmentBytes, 64<<20)
	c.Topics.RetainEvery = cmp.Or(c.Topics.RetainEvery, 30*time.Second)
	c.Topics.KeepOutcomes = cmp.Or(c.Topics.KeepOutcomes, 24*time.Hour)
	c.Topics.KeepOutcomesBytes = cmp.Or(c.Topics.KeepOutcomesBytes, 1<<30)
	c.Topics.SleepAfter = cmp.Or(c.Topics.SleepAfter, 5*time.Minute)
	c.Topics.ScrubEvery = cmp.Or(c.Topics.ScrubEvery, controller.DefaultScrubEvery)
	c.Topics.ScrubRate = cmp.Or(c.Topics.ScrubRate, controller.DefaultScrubRate)
	c.Moves.Concurrent = cmp.Or(c.Moves.Concurrent, 8)
	c.Moves.PerBroker = cmp.Or(c.Moves.PerBroker, 2)
	c.Moves.Rate = cmp.Or(c.Moves.Rate, controller.DefaultMoveRate)
	c.Moves.RepairAfter = cmp.Or(c.Moves.RepairAfter, 10*time.Minute)
	c.Moves.CalmAfter = cmp.Or(c.Moves.CalmAfter, 10*time.Second)
}

func hostPort(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// Self returns this broker's entry in Members and reports whether there is one.
func (c Config) Self() (Member, bool) {
	for _, m := range c.Members {
		if m.ID == c.Broker {
			return m, true
		}
	}
	return Member{}, false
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

// TrustedProxies parses AdminTrustedProxies.
func (c Config) TrustedProxies() ([]netip.Prefix, error) {
	var blocks []netip.Prefix
	for text := range strings.FieldsSeq(strings.ReplaceAll(c.AdminTrustedProxies, ",", " ")) {
		block, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, keyErrorf("admin_trusted_proxies", "%q is not an address block such as 10.0.0.0/24", text)
		}
		blocks = append(blocks, block)
	}
	return blocks, nil
}

// absPath makes a path absolute, so that an error says where a file was looked for. It leaves an empty path empty.
func absPath(path string) string {
	if abs, err := filepath.Abs(path); err == nil && path != "" {
		return abs
	}
	return path
}

func (c Config) dataDirConfig() datadir.Config {
	return datadir.Config{
		FS: c.machine.FS, Path: c.DataDir, Cluster: c.Cluster, Broker: c.Broker, Alone: c.foundsAlone(), Levels: c.levels,
		CopyOf: c.CopyOf, Confirmations: c.ConfirmOriginal, Archived: c.Archive.URL != "",
	}
}
