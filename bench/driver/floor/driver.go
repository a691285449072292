package floor

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/nodes"
)

const profile = "default"

// Driver is the driver of the floor.
type Driver struct{}

var _ driver.Driver = Driver{}

// Name returns "floor".
func (Driver) Name() string { return "floor" }

// Profiles returns the only one.
func (Driver) Profiles() []driver.Profile {
	return []driver.Profile{{Name: profile, Doc: "no message system: it only encrypts, replicates and fsyncs, which shows the least cost"}}
}

// Installed returns nil, because the nodes are processes of this program.
func (Driver) Installed() error { return nil }

// Workers returns true, although they are consumers, which acknowledge nothing.
func (Driver) Workers() bool { return true }

// Features returns topics and buckets.
func (Driver) Features() []driver.Feature { return []driver.Feature{driver.Topics, driver.Buckets} }

// Open starts the nodes.
func (Driver) Open(ctx context.Context, opts driver.Options) (driver.System, error) {
	if len(opts.Addrs) > 0 {
		return nil, errors.New("the floor starts its own nodes: leave out the addresses")
	}
	s := &system{dir: opts.Dir, topics: map[string]topic{}}
	if err := s.boot(ctx, opts.Nodes); err != nil {
		return nil, errors.Join(fmt.Errorf("floor: %w", err), os.RemoveAll(opts.Dir))
	}
	return s, nil
}

type system struct {
	*nodes.Set
	dir    string
	addrs  []string
	config *tls.Config

	mu      sync.Mutex
	topics  map[string]topic
	created uint32
}

// topic is known only to the clients, which put its ID into each batch.
type topic struct {
	driver.Topic
	id     uint32
	values *values // of a bucket
}

func (s *system) boot(ctx context.Context, count int) error {
	self, selfErr := os.Executable()
	ports, portsErr := nodes.Ports(filepath.Join(s.dir, "ports"), count)
	certificate := filepath.Join(s.dir, filepath.Base(certificateFile))
	_, writeErr := nodes.WriteCertificate(certificate)
	config, err := loadTLS(certificate)
	if err := errors.Join(selfErr, portsErr, writeErr, err); err != nil {
		return err
	}
	s.config = config
	for _, port := range ports {
		s.addrs = append(s.addrs, fmt.Sprintf("127.0.0.1:%d", port))
	}
	specs := make([]nodes.Spec, count)
	for i, addr := range s.addrs {
		specs[i] = nodes.Spec{
			ID: i + 1, Addr: addr, Dir: filepath.Join(s.dir, fmt.Sprint("node-", i+1)),
			Args:    slices.Concat([]string{self, NodeCommand}, s.addrs[i:], s.addrs[:i]),
			Healthy: func(ctx context.Context) error { return s.reach(ctx, addr) },
		}
	}
	s.Set, err = nodes.Up(ctx, specs)
	return err
}

func (s *system) reach(ctx context.Context, addr string) error {
	c, err := dial(ctx, addr, s.config, roleProducer)
	if err != nil {
		return err
	}
	return c.Close()
}

// About says what is measured.
func (*system) About() driver.About {
	return driver.About{
		System: Driver{}.Name(), Profile: profile, Version: "of this bench", Client: "crypto/tls of " + runtime.Version(),
		Ack:     "A majority of the nodes has fsynced the message, but none could recover it.",
		Durable: true, Encrypted: true, NoDuplicates: true, Ordered: true,
	}
}

// CreateTopic refuses a topic that is not on all nodes.
func (s *system) CreateTopic(_ context.Context, t driver.Topic) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, exists := s.topics[t.Name]; exists || t.Replicas != len(s.addrs) {
		return fmt.Errorf("topic %s needs a new name and %d replicas", t.Name, len(s.addrs))
	}
	s.created++
	s.topics[t.Name] = topic{t, s.created, &values{byKey: map[string]revised{}}}
	return nil
}

// DeleteTopic frees no space.
func (s *system) DeleteTopic(_ context.Context, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.topics, name)
	return nil
}

// Leaders fails, because partitions have none. The engine asks for them only in order to cause faults.
func (*system) Leaders(context.Context, string) ([]int, error) {
	return nil, fmt.Errorf("the floor survives no fault: %w", errors.ErrUnsupported)
}

func (s *system) topic(name string) (topic, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, exists := s.topics[name]
	if !exists {
		return t, fmt.Errorf("there is no topic %s", name)
	}
	return t, nil
}

// Producer connects producers to the nodes in turn.
func (s *system) Producer(ctx context.Context, opts driver.ProducerOptions) (driver.Producer, error) {
	t, err := s.topic(opts.Topic)
	if err != nil {
		return nil, err
	}
	return s.producer(ctx, t, opts)
}

func (s *system) producer(ctx context.Context, t topic, opts driver.ProducerOptions) (driver.Producer, error) {
	c, err := dial(ctx, s.addrs[opts.ID%len(s.addrs)], s.config, roleProducer)
	if err != nil {
		return nil, err
	}
	p := &producer{
		c: c, topic: t, partition: int32(opts.ID % t.Partitions),
		room: make(chan struct{}, cmp.Or(opts.MaxInFlight, defaultInFlight)), ended: make(chan struct{}),
	}
	go p.readAnswers()
	return p, nil
}

// Consumer divides the nodes among the members of a subscription.
func (s *system) Consumer(ctx context.Context, opts driver.ConsumerOptions) (driver.Consumer, error) {
	t, err := s.topic(opts.Topic)
	if err != nil {
		return nil, err
	}
	c := &consumer{opts: opts, topic: t.id}
	for i := opts.ID; i < len(s.addrs); i += max(1, t.Members) {
		from, err := dial(ctx, s.addrs[i], s.config, roleConsumer)
		if err != nil {
			return nil, errors.Join(err, c.Close(ctx))
		}
		c.conns = append(c.conns, from)
		c.readers.Go(func() { c.read(from) })
	}
	return c, nil
}

// Close ends the nodes and removes their files.
func (s *system) Close(context.Context) error {
	if err := s.Down(); err != nil {
		return err
	}
	return os.RemoveAll(s.dir)
}
