// Package etcd is the driver of etcd, through its official Go client. It has buckets, which are key prefixes, and no topics.
package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/version"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/nodes"
)

const (
	asShipped = "default"
	askLimit  = time.Second // for a member to report its status
)

// Driver is the driver of etcd. The zero value is ready.
type Driver struct{}

// Name returns "etcd".
func (Driver) Name() string { return "etcd" }

// Profiles returns the only one.
func (Driver) Profiles() []driver.Profile {
	return []driver.Profile{{Name: asShipped, Doc: "key/value workloads only; an ack means fsynced in the Raft log of a majority"}}
}

// Installed reports whether the server binary is there.
func (Driver) Installed() error {
	_, err := serverBinary("")
	return err
}

func serverBinary(chosen string) (string, error) {
	binary := cmp.Or(chosen, filepath.Join(driver.PeersDir(), "etcd", "bin", "etcd"))
	if _, err := os.Stat(binary); err != nil {
		return "", fmt.Errorf("etcd: %w: %w; `make peer-etcd` installs it", driver.ErrNotInstalled, err)
	}
	return binary, nil
}

// Workers returns false.
func (Driver) Workers() bool { return false }

// Features is what [driver.Has] asks.
func (Driver) Features() []driver.Feature { return []driver.Feature{driver.Buckets} }

// Open starts a cluster, or connects to the one at opts.Addrs (host:port, one for each member).
func (Driver) Open(ctx context.Context, opts driver.Options) (driver.System, error) {
	if cmp.Or(opts.Profile, asShipped) != asShipped {
		return nil, fmt.Errorf("etcd has no profile %q: there is only %s", opts.Profile, asShipped)
	}
	s := &system{addrs: opts.Addrs}
	var err error
	if len(s.addrs) == 0 {
		s.dir = opts.Dir
		err = s.boot(ctx, opts)
	}
	if err == nil {
		_, s.version, err = s.leader(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close(ctx))
	}
	return s, nil
}

// system is one cluster.
type system struct {
	*nodes.Set // nil: not ours
	driver.NoTopics

	dir     string // empty: not ours
	addrs   []string
	version string
}

func (s *system) boot(ctx context.Context, opts driver.Options) error {
	binary, err := serverBinary(opts.Binary)
	if err != nil {
		return err
	}
	count := max(opts.Nodes, 1)
	ports, err := nodes.Ports(filepath.Join(s.dir, "ports"), 2*count)
	if err != nil {
		return err
	}
	var members []string
	for i, port := range ports[count:] {
		members = append(members, fmt.Sprintf("n%d=http://127.0.0.1:%d", i+1, port))
	}
	var specs []nodes.Spec
	for i, member := range members {
		name, peer, _ := strings.Cut(member, "=")
		addr, dir := fmt.Sprintf("127.0.0.1:%d", ports[i]), filepath.Join(s.dir, name)
		s.addrs = append(s.addrs, addr)
		specs = append(specs, nodes.Spec{
			ID: i + 1, Addr: addr, Dir: dir,
			Args: []string{
				binary, "--name", name, "--data-dir", opts.Store(i+1, filepath.Join(dir, "data")),
				"--listen-client-urls", "http://" + addr, "--advertise-client-urls", "http://" + addr,
				"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", strings.Join(members, ","),
			},
			Healthy: func(ctx context.Context) error { _, err := status(ctx, addr); return err },
		})
	}
	s.Set, err = nodes.Up(ctx, specs)
	return err
}

func connect(addr string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: []string{addr}, Logger: zap.NewNop()})
}

// status returns the status of a member that knows a leader.
func status(ctx context.Context, addr string) (*clientv3.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	c, err := connect(addr)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }() // it only asked
	st, err := c.Status(ctx, addr)
	if err == nil && st.Leader == 0 {
		return nil, fmt.Errorf("the member at %s knows no leader", addr)
	}
	return st, err
}

// leader returns the address and the release of the member that leads.
func (s *system) leader(ctx context.Context) (addr, release string, err error) {
	errs := []error{errors.New("no member of etcd leads")}
	for _, addr := range s.addrs {
		st, err := status(ctx, addr)
		if err == nil && st.Leader == st.Header.MemberId {
			return addr, st.Version, nil
		}
		errs = append(errs, err)
	}
	return "", "", errors.Join(errs...)
}

// About says what is measured.
func (s *system) About() driver.About {
	return driver.About{
		System: Driver{}.Name(), Profile: asShipped, Version: s.version, Client: "go.etcd.io/etcd/client/v3 v" + version.Version,
		Config:  []driver.Setting{{Key: "client.endpoints", Value: "the leader", Why: "no request is forwarded"}},
		Ack:     "A majority of the members fsynced the put in their Raft logs, and the leader applied it.",
		Durable: true,
	}
}

// Close ends the members and removes their directory.
func (s *system) Close(context.Context) error {
	if err := s.Down(); err != nil || s.dir == "" {
		return err
	}
	return os.RemoveAll(s.dir)
}
