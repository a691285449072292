package localcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// MaxBrokers bounds a local cluster.
const MaxBrokers = 7

// Broker is one broker process.
type Broker struct {
	ID        int    `json:"id"`
	PID       int    `json:"pid"`        // 0: not running
	StartTime uint64 `json:"start_time"` // of the process, in kernel clock ticks since boot
	Listen    string `json:"listen"`
	Raft      string `json:"raft"`
	Admin     string `json:"admin"`
	Kafka     string `json:"kafka,omitempty"`  // empty unless Spec.Kafka was set
	Joined    bool   `json:"joined,omitempty"` // the running cluster, and did not found it

	// The host:port of the MQTT listeners. Spec.MQTT sets the first two, and Spec.MQTTSecure all four.
	MQTT          string `json:"mqtt,omitempty"`
	MQTTWebSocket string `json:"mqtt_websocket,omitempty"`
	MQTTTLS       string `json:"mqtt_tls,omitempty"`
	MQTTQUIC      string `json:"mqtt_quic,omitempty"`

	// Others use these addresses instead of Listen and Raft, if something stands between; empty: nothing does.
	FrontListen string `json:"front_listen,omitempty"`
	FrontRaft   string `json:"front_raft,omitempty"`
}

// Spec says what to start.
type Spec struct {
	Dir     string            // created if missing; must not hold a cluster
	Brokers int               // 1 to MaxBrokers
	Binary  string            // path of trunklined
	Config  map[string]string // more keys for every broker, like "log.level"; values are YAML, see [List]
	// Kafka gives every broker a Kafka listener on a port of its own, which it keeps across restarts.
	Kafka bool
	// MQTT gives every broker MQTT listeners for plain TCP and for WebSocket, on ports that it keeps across restarts.
	// Other settings of the section mqtt, such as its rules, go into Config.
	MQTT bool
	// MQTTSecure implies MQTT, and adds listeners for TLS and for QUIC. The context file names their certificate authority.
	MQTTSecure bool
	// Transport is written into the context file: "quic" or "tcp". Empty and "auto" leave the choice to the clients.
	Transport string
	// Tied: brokers that this process starts die with it, however it ends. Otherwise they outlive it.
	Tied bool
	// AllProcessors leaves GOMAXPROCS alone for the brokers that this process starts, as on machines of their own.
	// Otherwise each gets its share of the cores.
	AllProcessors bool
	// Places say where brokers run, Places[i] for broker i+1; those beyond its end run as Place{} says.
	Places []Place
	// Front returns the addresses that clients (UDP and TCP) and brokers (TCP) use instead of a broker's own, so that something can
	// stand between; empty ones change nothing. It is called once a broker, before any of them starts; nil: nobody stands between.
	Front func(Broker) (listen, raft string, err error)
	// OnProgress, if set, receives a line about each broker that is still restoring an archive, every few seconds.
	OnProgress func(line string)
}

// Place says where and how one broker runs. The zero value is this machine's loopback and the cluster's binary.
type Place struct {
	Host   string   `json:"host,omitempty"`   // the address it binds, for whose ports nobody else asks; empty: 127.0.0.1, free ports
	Enter  []string `json:"enter,omitempty"`  // a command that ends in exec of the broker's, like nsenter; it stands before it
	Binary string   `json:"binary,omitempty"` // empty: Spec.Binary
	Env    []string `json:"env,omitempty"`    // more environment, KEY=VALUE
	Zone   string   `json:"zone,omitempty"`
}

// Cluster is a set of local broker processes.
type Cluster struct {
	dir  string
	tied bool

	allProcessors bool

	mu    sync.Mutex
	state state                       // guarded by mu
	exits map[string]*os.ProcessState // how the last process of each broker's directory ended; guarded by mu
}

type state struct {
	Context string            `json:"context"`
	Binary  string            `json:"binary"`
	Config  map[string]string `json:"config,omitempty"`
	Brokers []Broker          `json:"brokers"`
	Places  []Place           `json:"places,omitempty"`  // by broker, or nil
	LastID  int               `json:"last_id,omitempty"` // the highest that was ever used, once brokers joined or were removed
	Untried bool              `json:"untried,omitempty"` // no broker was ever ready, so nothing of value is there

	Transport string `json:"transport,omitempty"`
}

// place returns where broker id runs.
func (s *state) place(id int) Place {
	if id > len(s.Places) {
		return Place{}
	}
	return s.Places[id-1]
}

// ErrNoCluster says that a directory holds no cluster.
var ErrNoCluster = errors.New("no local cluster there")

// Up creates a cluster in spec.Dir, starts its brokers and waits until all are ready. What was started is
// stopped again if that fails.
func Up(ctx context.Context, spec Spec) (*Cluster, error) {
	c, err := prepare(spec)
	if err != nil {
		return nil, err
	}
	err = c.locked(func() error {
		if err := c.create(spec); err != nil {
			return err
		}
		return c.launch(c.ids()...)
	})
	if err == nil {
		err = c.waitAllReady(ctx, spec)
	}
	if err != nil {
		return nil, errors.Join(err, c.killAll())
	}
	return c, nil
}

// prepare looks at spec and makes its directory.
func prepare(spec Spec) (*Cluster, error) {
	if spec.Brokers < 1 || spec.Brokers > MaxBrokers {
		return nil, fmt.Errorf("a local cluster has 1 to %d brokers, not %d", MaxBrokers, spec.Brokers)
	}
	if on, _ := strconv.ParseBool(spec.Config["admin_tls"]); on {
		return nil, errors.New("a local cluster cannot have admin_tls: its brokers are watched over plain HTTP on loopback")
	}
	dir, err := filepath.Abs(spec.Dir)
	if err != nil {
		return nil, fmt.Errorf("directory %s: %w", spec.Dir, err)
	}
	binary, err := filepath.Abs(spec.Binary)
	if err != nil {
		return nil, fmt.Errorf("binary %s: %w", spec.Binary, err)
	}
	c := &Cluster{dir: dir, tied: spec.Tied, allProcessors: spec.AllProcessors, state: state{
		Context: filepath.Join(dir, "context.json"), Binary: binary, Config: spec.Config, Places: spec.Places, Transport: spec.Transport,
	}}
	if err := c.vacant(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("directory: %w", err)
	}
	return c, nil
}

// create writes the files of a new cluster. The lock file is held.
func (c *Cluster) create(spec Spec) error {
	err := c.vacant()
	if err != nil {
		return err
	}
	if c.state.Brokers, err = c.allocate(spec, 1); err != nil {
		return err
	}
	if err := c.writeFiles(); err != nil {
		return err
	}
	c.state.Untried = true
	return c.save()
}

// Open returns the cluster that lives in dir.
func Open(dir string) (*Cluster, error) {
	abs, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("directory %s: %w", dir, err)
	}
	c := &Cluster{dir: abs}
	if err := c.load(); errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w: start one with `trunkline local up --dir %s`", abs, ErrNoCluster, dir)
	} else if err != nil {
		return nil, err
	}
	return c, nil
}

// Context returns the path of the file that tells clients how to connect.
func (c *Cluster) Context() string { return c.state.Context }

// Binary returns the trunklined that brokers run from their next start on.
func (c *Cluster) Binary() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state.Binary
}

// Use has brokers run another trunklined from their next start on, except those whose Place names one.
func (c *Cluster) Use(binary string) error {
	return c.change(func() error {
		c.state.Binary = binary
		return nil
	})
}

// Dir returns the cluster's directory.
func (c *Cluster) Dir() string { return c.dir }

// Brokers returns all brokers; PID is 0 for one that does not run.
func (c *Cluster) Brokers() []Broker {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := make([]Broker, len(c.state.Brokers))
	for i, b := range c.state.Brokers {
		if !alive(b.PID, b.StartTime) {
			b.PID, b.StartTime = 0, 0
		}
		out[i] = b
	}
	return out
}

// KafkaAddresses returns the bootstrap addresses for Kafka clients, including those of brokers that do not run. It returns
// nil if the cluster has no Kafka listeners.
func (c *Cluster) KafkaAddresses() []string {
	return c.addresses(func(b Broker) string { return b.Kafka })
}

// addresses returns one address of each broker that has it.
func (c *Cluster) addresses(of func(Broker) string) (addrs []string) {
	for _, b := range c.Brokers() {
		if addr := of(b); addr != "" {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// Broker returns one broker.
func (c *Cluster) Broker(id int) (Broker, error) {
	for _, b := range c.Brokers() {
		if b.ID == id {
			return b, nil
		}
	}
	return Broker{}, fmt.Errorf("there is no broker %d: this cluster has 1 to %d", id, len(c.state.Brokers))
}

// Kill ends a broker with SIGKILL and waits until the process is gone.
func (c *Cluster) Kill(ctx context.Context, id int) error {
	return c.end(ctx, id, syscall.SIGKILL, 10*time.Second)
}

// Stop asks a broker to drain and exit (SIGTERM) and waits until it did.
func (c *Cluster) Stop(ctx context.Context, id int) error {
	return c.end(ctx, id, syscall.SIGTERM, 30*time.Second)
}

// Pause stops a broker's process where it is (SIGSTOP).
func (c *Cluster) Pause(id int) error { return c.signal(id, syscall.SIGSTOP) }

// Resume lets a paused broker go on (SIGCONT).
func (c *Cluster) Resume(id int) error { return c.signal(id, syscall.SIGCONT) }

// Start starts a broker that does not run and waits until it is ready.
func (c *Cluster) Start(ctx context.Context, id int) error {
	if err := c.Spawn(id); err != nil {
		return err
	}
	return c.WaitReady(ctx, id)
}

// Spawn starts a broker that does not run and returns at once.
func (c *Cluster) Spawn(id int) error {
	if _, err := c.Broker(id); err != nil {
		return err
	}
	return c.locked(func() error { return c.launch(id) })
}

// Down stops every broker, gracefully within ctx and then by SIGKILL, and removes the cluster's files, and the directory if it holds no
// others.
func (c *Cluster) Down(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, b := range c.Brokers() {
		if b.PID == 0 {
			continue
		}
		wg.Go(func() {
			if c.Resume(b.ID) != nil || c.Stop(ctx, b.ID) != nil {
				_ = c.Kill(context.WithoutCancel(ctx), b.ID) // killAll below reports one that survives
			}
		})
	}
	wg.Wait()
	return c.locked(func() error {
		if err := c.reload(); err != nil { // another process may have started brokers
			return err
		}
		if err := c.killAll(); err != nil {
			return err
		}
		return c.removeFiles()
	})
}

// killAll ends whatever still runs.
func (c *Cluster) killAll() error {
	var errs []error
	for _, b := range c.Brokers() {
		if b.PID != 0 {
			errs = append(errs, c.Kill(context.Background(), b.ID))
		}
	}
	return errors.Join(errs...)
}

func (c *Cluster) signal(id int, sig syscall.Signal) error {
	b, err := c.Broker(id)
	if err != nil {
		return err
	}
	if b.PID == 0 {
		return fmt.Errorf("broker %d does not run: start it with `trunkline local start %d`", id, id)
	}
	if err := syscall.Kill(b.PID, sig); err != nil {
		return fmt.Errorf("signal broker %d (pid %d): %w", id, b.PID, err)
	}
	return nil
}

// end signals a broker and waits until its process is gone, at most limit.
func (c *Cluster) end(ctx context.Context, id int, sig syscall.Signal, limit time.Duration) error {
	b, err := c.Broker(id)
	if err != nil {
		return err
	}
	if err := c.signal(id, sig); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for alive(b.PID, b.StartTime) {
		if !wait.For(ctx, 2*time.Millisecond) {
			return fmt.Errorf("broker %d (pid %d) still runs after %v: %w", id, b.PID, sig, ctx.Err())
		}
	}
	return nil
}
