package trunkline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/kafka"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/version"
	"github.com/trunkline/trunkline/internal/xslices"
)

// The profiles. There is no mode that acknowledges before the disk.
const (
	plain        = "default"
	uncompressed = "uncompressed"
	overQUIC     = "quic"
	overTCP      = "tcp"
	archived     = "archive"

	viaKafka    = "kafka"
	viaKafkaLZ4 = "kafka-lz4"
)

// transports holds the profiles that force a transport.
var transports = map[string]client.Transport{overQUIC: client.TransportQUIC, overTCP: client.TransportTCP}

// Driver is the driver of Trunkline.
type Driver struct{}

var _ driver.Driver = Driver{}

// Name returns "trunkline".
func (Driver) Name() string { return "trunkline" }

// Profiles returns those of the native protocol, and then those of the Kafka listener.
func (Driver) Profiles() []driver.Profile {
	ofKafka := kafka.Driver{}.Features()
	return []driver.Profile{
		{Name: plain, Doc: "an ack means fsynced by a majority of the replicas; the client compresses when that pays"},
		{Name: uncompressed, Doc: "the same without compression, like the other systems"},
		{Name: overQUIC, Doc: "as default, but clients use only QUIC, also to catch up"},
		{Name: overTCP, Doc: "as default, but clients use only TLS over TCP"},
		{Name: archived, Doc: "as default, with a continuous backup to a directory beside the brokers' data"},
		{Name: viaKafka, Doc: "as default, through the Kafka listener, with the client and settings of kafka:tls-flush", Features: ofKafka},
		{Name: viaKafkaLZ4, Doc: "the same with those of kafka:tls-flush-lz4", Features: ofKafka},
	}
}

// Installed reports whether trunklined is beside this program.
func (Driver) Installed() error {
	_, err := serverBinary("")
	return err
}

// serverBinary returns the path of trunklined: as chosen, or beside this program.
func serverBinary(chosen string) (string, error) {
	if chosen == "" {
		self, err := os.Executable()
		if err != nil {
			return "", fmt.Errorf("trunklined: %w: %w; name it by its path", driver.ErrNotInstalled, err)
		}
		chosen = filepath.Join(filepath.Dir(self), "trunklined")
	}
	if _, err := os.Stat(chosen); err != nil {
		return "", fmt.Errorf("trunklined: %w: %w; `make build` puts it beside trunkbench", driver.ErrNotInstalled, err)
	}
	return chosen, nil
}

// Workers returns true: they are client.Worker.
func (Driver) Workers() bool { return true }

// Open starts a cluster in opts.Dir, or connects to the brokers at opts.Addrs: host:port of some of them, or the path of one
// context file.
func (d Driver) Open(ctx context.Context, opts driver.Options) (driver.System, error) {
	opts.Profile = cmp.Or(opts.Profile, plain)
	if names := xslices.Map(d.Profiles(), func(p driver.Profile) string { return p.Name }); !slices.Contains(names, opts.Profile) {
		return nil, fmt.Errorf("trunkline has no profile %q: there are %s", opts.Profile, strings.Join(names, ", "))
	}
	s := &system{addrs: opts.Addrs, profile: opts.Profile}
	if len(opts.Addrs) == 0 {
		if err := s.boot(ctx, opts); err != nil {
			return nil, err
		}
	}
	if err := s.greet(ctx); err != nil {
		return nil, errors.Join(err, s.Close(ctx))
	}
	if kafkaProfiles[s.profile] != "" {
		return s.throughKafka(ctx)
	}
	return s, nil
}

// Borrow returns the system of a cluster that the caller has started and connected to. The caller ends both, and does not
// close the system.
func Borrow(cluster *localcluster.Cluster, admin *client.Client) (driver.System, error) {
	s := &system{cluster: cluster, admin: admin, profile: plain}
	return s, s.loadContext(cluster.Context())
}

// system is one cluster.
type system struct {
	cluster *localcluster.Cluster // nil: not ours
	addrs   []string              // to connect to
	dial    []client.Option       // how to connect
	ca      string                // the CA file that the context names, if any
	admin   *client.Client        // nil: not connected
	version string                // of the brokers
	profile string
	archive string // the directory of the backup, if any
}

// boot starts own brokers.
func (s *system) boot(ctx context.Context, opts driver.Options) error {
	binary, err := serverBinary(opts.Binary)
	if err != nil {
		return err
	}
	spec := localcluster.Spec{Dir: opts.Dir, Brokers: opts.Nodes, Binary: binary, Config: opts.Config, MQTT: opts.MQTT, Tied: true, AllProcessors: true}
	spec.Transport = transports[s.profile].String() // for the processes of a fleet, which get only the context file
	if kafkaProfiles[s.profile] != "" {
		spec.Kafka, spec.Config = true, map[string]string{"kafka.tls": "true"}
		maps.Copy(spec.Config, opts.Config)
	}
	if s.profile == archived {
		if s.archive, err = filepath.Abs(filepath.Join(opts.Dir, "archive")); err != nil {
			return err
		}
		spec.Config = map[string]string{"archive.url": (&url.URL{Scheme: "file", Path: s.archive}).String()}
		maps.Copy(spec.Config, opts.Config)
	}
	for _, data := range opts.Data {
		spec.Places = append(spec.Places, localcluster.Place{Env: []string{"TRUNKLINE_DATA_DIR=" + data}})
	}
	s.cluster, err = localcluster.Up(ctx, spec)
	if err != nil {
		return errors.Join(fmt.Errorf("trunkline: %w", err), os.RemoveAll(opts.Dir))
	}
	s.addrs = []string{s.cluster.Context()}
	return nil
}

// greet connects the client for administration and asks for the version.
func (s *system) greet(ctx context.Context) error {
	if len(s.addrs) == 1 && filepath.Ext(s.addrs[0]) == ".json" {
		if err := s.loadContext(s.addrs[0]); err != nil {
			return err
		}
	}
	if t, ok := transports[s.profile]; ok {
		s.dial = append(s.dial, client.WithTransport(t))
	}
	var err error
	if s.admin, err = s.connect(ctx, "trunkbench admin"); err != nil {
		return err
	}
	brokers, err := s.admin.Admin().ClusterStatus(ctx)
	if err != nil {
		return fmt.Errorf("trunkline: ask for the version: %w", err)
	}
	for _, b := range brokers {
		if b.Err == nil {
			s.version = b.Version
		}
	}
	return nil
}

// loadContext takes the addresses and the settings of the clients from a context file.
func (s *system) loadContext(path string) error {
	file, err := client.LoadContext(path)
	if err != nil {
		return fmt.Errorf("trunkline: %w", err)
	}
	if s.dial, err = file.Options(); err != nil {
		return fmt.Errorf("trunkline: %w", err)
	}
	s.addrs, s.ca = file.Brokers, file.CA
	return nil
}

// connect opens a client.
func (s *system) connect(ctx context.Context, name string) (*client.Client, error) {
	c, err := client.Connect(ctx, s.addrs, append(s.dial[:len(s.dial):len(s.dial)], client.WithName(name))...)
	if err != nil {
		return nil, fmt.Errorf("connect %s: %w", name, err)
	}
	return c, nil
}

// About says what is measured.
func (s *system) About() driver.About {
	a := driver.About{
		System:  "trunkline",
		Profile: s.profile,
		Version: s.version,
		Client:  "github.com/trunkline/trunkline/client " + version.Release,
		Config: []driver.Setting{
			{Key: "messages in flight", Value: fmt.Sprintf("%d a producer", pipelined), Why: "the bench's bound, unless the workload has one: the best rate without a long queue"},
			{Key: "client.WithLinger", Value: "0", Why: fmt.Sprintf("only with 1 to %d in flight: a lone message waits for nobody", batchesInFlight)},
			{Key: "client.WithOverloadPolicy", Value: "OverloadFail", Why: "only for the classes of an overload workload"},
			{Key: "client.StartAt", Value: "Earliest()", Why: "a subscription gets every message"},
			{Key: "client.WithPrefetch", Value: strconv.Itoa(driver.Prefetch), Why: "of each broker, for workers"},
		},
		Ack:          "fsynced by a majority of the replicas and applied by the leader",
		Durable:      true,
		Encrypted:    true,
		Compressed:   s.profile != uncompressed,
		NoDuplicates: true,
		Ordered:      true,
	}
	if t, ok := transports[s.profile]; ok {
		a.Config = append(a.Config, driver.Setting{Key: "client.WithTransport", Value: t.String(), Why: "the profile measures one transport"})
	}
	if s.profile == uncompressed {
		a.Config = append(a.Config, driver.Setting{
			Key: "client.WithCompression", Value: "NoCompression", Why: "the profile measures what compression costs or saves",
		})
	}
	if s.cluster != nil && s.MQTTAddresses() != nil {
		a.Config, a.Encrypted, a.NoDuplicates = nil, false, false // the SDK is not used
	}
	a.Config = append(a.Config, s.brokerSettings()...)
	return a
}

// brokerSettings are those of the brokers that were started here.
func (s *system) brokerSettings() []driver.Setting {
	if s.cluster == nil {
		return nil
	}
	return []driver.Setting{
		{Key: "tls.dev_dir", Value: "pki", Why: "certificates of a development CA; all connections of the native protocol and between brokers are encrypted"},
	}
}

// Nodes returns the brokers that were started here.
func (s *system) Nodes() []driver.Node {
	if s.cluster == nil {
		return nil
	}
	var out []driver.Node
	for _, b := range s.cluster.Brokers() {
		out = append(out, driver.Node{ID: b.ID, PID: b.PID, Addr: b.Listen, Log: s.cluster.Log(b.ID)})
	}
	return out
}

// Kill ends a broker with SIGKILL.
func (s *system) Kill(ctx context.Context, node int) error {
	return s.fault(func() error { return s.cluster.Kill(ctx, node) })
}

// Stop ends a broker with SIGTERM: it hands over what it leads first.
func (s *system) Stop(ctx context.Context, node int) error {
	return s.fault(func() error { return s.cluster.Stop(ctx, node) })
}

// Pause stops a broker where it is.
func (s *system) Pause(_ context.Context, node int) error {
	return s.fault(func() error { return s.cluster.Pause(node) })
}

// Resume lets a paused broker go on.
func (s *system) Resume(_ context.Context, node int) error {
	return s.fault(func() error { return s.cluster.Resume(node) })
}

// Start starts a broker and waits until it is ready.
func (s *system) Start(ctx context.Context, node int) error {
	return s.fault(func() error { return s.cluster.Start(ctx, node) })
}

func (s *system) fault(do func() error) error {
	if s.cluster == nil {
		return fmt.Errorf("trunkline: %w", driver.ErrNotOurs)
	}
	return do()
}

// goodbye bounds how long the clients may take to close, and the brokers to end before they are killed.
const goodbye = 5 * time.Second

// Close ends the clients and own brokers and removes their directory.
func (s *system) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, goodbye)
	defer cancel()
	if s.admin != nil {
		_ = s.admin.Close(ctx) // only asked questions
	}
	if s.cluster == nil {
		return nil
	}
	err := errors.Join(s.cluster.Down(ctx), os.RemoveAll(s.archive))
	_ = os.Remove(s.cluster.Dir()) // Down leaves it while it holds the archive
	return err
}
