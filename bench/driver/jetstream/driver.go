package jetstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/nodes"
)

// The profiles.
const (
	fsyncAlways = "fsync-always"
	asShipped   = "default"
)

// Driver is the driver of NATS JetStream. The zero value is ready.
type Driver struct{}

var _ driver.Driver = Driver{}

// Name returns "jetstream".
func (Driver) Name() string { return "jetstream" }

// Profiles returns fsync-always, which is what a peer that syncs before it acknowledges is to be compared with, and default.
func (Driver) Profiles() []driver.Profile {
	return []driver.Profile{
		{Name: fsyncAlways, Doc: "sync_interval: always; an ack means fsynced in the Raft log of a majority"},
		{Name: asShipped, Doc: "nothing set; an ack means in the page cache of a majority, fsynced within 2 minutes"},
	}
}

// Installed reports whether the server binary is there.
func (Driver) Installed() error { return installed(serverBinary("")) }

func serverBinary(chosen string) string {
	return cmp.Or(chosen, filepath.Join(driver.PeersDir(), "nats-server"))
}

func installed(binary string) error {
	if _, err := os.Stat(binary); err != nil {
		return fmt.Errorf("nats-server: %w: %w; `make peers` installs it", driver.ErrNotInstalled, err)
	}
	return nil
}

// Workers returns true: a durable hands each message to one of those who pull.
func (Driver) Workers() bool { return true }

// Open starts a cluster, or connects to the one at opts.Addrs (host:port, one for each server).
func (Driver) Open(ctx context.Context, opts driver.Options) (driver.System, error) {
	opts.Profile = cmp.Or(opts.Profile, fsyncAlways)
	if opts.Profile != fsyncAlways && opts.Profile != asShipped {
		return nil, fmt.Errorf("jetstream has no profile %q: there are %s and %s", opts.Profile, fsyncAlways, asShipped)
	}
	s := &system{profile: opts.Profile, dir: opts.Dir, topics: make(map[string]int)}
	for i, addr := range opts.Addrs {
		s.servers = append(s.servers, server{id: i + 1, addr: addr})
	}
	if len(opts.Addrs) == 0 {
		if err := s.boot(ctx, opts); err != nil {
			return nil, err
		}
	}
	if err := s.connect(ctx); err != nil {
		return nil, errors.Join(err, s.Close(ctx))
	}
	return s, nil
}

// system is one cluster.
type system struct {
	*nodes.Set // nil: not ours

	profile string
	dir     string
	servers []server
	version string
	admin   *nats.Conn
	js      jetstream.JetStream // on admin

	certificate string // path of what encrypts the connections of clients; "": nothing does

	mu     sync.Mutex
	topics map[string]int // number of partitions
}

// server is one server of the cluster.
type server struct {
	id   int
	addr string
	name string // as the server calls itself
	site site   // of own servers
}

// connect opens the connection for administration and asks each server for its name.
func (s *system) connect(ctx context.Context) error {
	for i, srv := range s.servers {
		conn, err := nats.Connect(srv.url(), append(s.secure(), nats.Name("trunkbench names"))...)
		if err != nil {
			return fmt.Errorf("connect to %s: %w", srv.addr, err)
		}
		s.servers[i].name, s.version = conn.ConnectedServerName(), conn.ConnectedServerVersion()
		conn.Close()
	}
	conn, err := s.dialAny(0, "trunkbench admin")
	if err != nil {
		return err
	}
	s.admin = conn
	if s.js, err = jetstream.New(conn); err != nil {
		return fmt.Errorf("jetstream: %w", err)
	}
	if _, err := s.js.AccountInfo(ctx); err != nil {
		return fmt.Errorf("ask for JetStream at %s: %w", s.servers[0].addr, err)
	}
	return nil
}

// Close ends the admin connection and the nodes. Producers and consumers are closed by who opened them.
func (s *system) Close(context.Context) error {
	if s.admin != nil {
		s.admin.Close()
	}
	if s.Set == nil {
		return nil
	}
	if err := s.Down(); err != nil {
		return err
	}
	return s.clear()
}
