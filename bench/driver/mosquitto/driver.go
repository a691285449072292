// Package mosquitto is the driver of Eclipse Mosquitto. It is one process that keeps its messages in memory, so it shows what
// MQTT costs without replication and without a disk. It has no topics, and only MQTT clients can use it.
package mosquitto

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/nodes"
)

const asShipped = "default"

// settings are the lines of the configuration file after the listener's.
var settings = []driver.Setting{
	{Key: "allow_anonymous", Value: "true"},
	{Key: "set_tcp_nodelay", Value: "true", Why: "as in the other systems"},
	{Key: "max_inflight_messages", Value: "1024", Why: "as in NATS; the default of 20 would throttle a subscriber"},
	{Key: "max_queued_messages", Value: "0", Why: "no limit; by default, messages beyond 1000 are dropped"},
	{Key: "connection_messages", Value: "false", Why: "the other systems do not log each connection"},
}

// Driver is the driver of Mosquitto. The zero value is ready.
type Driver struct {
	extra *[]driver.Setting // a pointer keeps the type comparable
}

// With returns a driver whose configuration file has further lines.
func With(extra []driver.Setting) Driver { return Driver{&extra} }

// Name returns "mosquitto".
func (Driver) Name() string { return "mosquitto" }

// Profiles returns the only one.
func (Driver) Profiles() []driver.Profile {
	return []driver.Profile{{Name: asShipped, Doc: "the MQTT scenarios of fleet only; an ack means in the memory of a single process"}}
}

// Installed reports whether the server binary is among the peers or on the PATH.
func (Driver) Installed() error {
	_, err := serverBinary("")
	return err
}

func serverBinary(chosen string) (string, error) {
	binary, err := exec.LookPath(cmp.Or(chosen, filepath.Join(driver.PeersDir(), "mosquitto", "sbin", "mosquitto")))
	if err != nil && chosen == "" {
		binary, err = exec.LookPath("mosquitto")
	}
	if err != nil {
		return "", fmt.Errorf("mosquitto: %w: %w; `make peer-mosquitto` installs it", driver.ErrNotInstalled, err)
	}
	return filepath.Abs(binary)
}

// Workers returns false.
func (Driver) Workers() bool { return false }

// Features is what [driver.Has] asks.
func (Driver) Features() []driver.Feature { return []driver.Feature{driver.MQTT} }

// Open starts one server, whatever opts.Nodes says.
func (d Driver) Open(ctx context.Context, opts driver.Options) (driver.System, error) {
	if cmp.Or(opts.Profile, asShipped) != asShipped {
		return nil, fmt.Errorf("mosquitto has no profile %q: there is only %s", opts.Profile, asShipped)
	}
	if len(opts.Addrs) > 0 {
		return nil, fmt.Errorf("mosquitto can only be measured when the bench starts it: %w", errors.ErrUnsupported)
	}
	s := &system{dir: opts.Dir, settings: settings}
	if d.extra != nil {
		s.settings = slices.Concat(settings, *d.extra)
	}
	if err := s.boot(ctx, opts); err != nil {
		return nil, errors.Join(err, s.Close(ctx))
	}
	return s, nil
}

// system is one server.
type system struct {
	*nodes.Set
	driver.NoTopics

	dir, addr, version string
	settings           []driver.Setting
}

var _ driver.MQTTHost = (*system)(nil)

var versionLine = regexp.MustCompile(`mosquitto version (\S+)`)

func (s *system) boot(ctx context.Context, opts driver.Options) error {
	binary, err := serverBinary(opts.Binary)
	if err != nil {
		return err
	}
	help, _ := exec.CommandContext(ctx, binary, "-h").Output() // its exit status is 3
	if m := versionLine.FindSubmatch(help); m != nil {
		s.version = string(m[1])
	}
	ports, err := nodes.Ports(filepath.Join(s.dir, "ports"), 1)
	if err != nil {
		return err
	}
	s.addr = fmt.Sprintf("127.0.0.1:%d", ports[0])
	// A server that root starts would change its user, and would then neither die with the bench nor be readable in /proc.
	text := fmt.Sprintf("user root\nlistener %d 127.0.0.1\n", ports[0])
	for _, set := range s.settings {
		text += set.Key + " " + set.Value + "\n"
	}
	if err := os.WriteFile(filepath.Join(s.dir, "mosquitto.conf"), []byte(text), 0o600); err != nil {
		return fmt.Errorf("configuration of mosquitto: %w", err)
	}
	if err := inheritFileLimit(); err != nil {
		return fmt.Errorf("limit of open files: %w", err)
	}
	s.Set, err = nodes.Up(ctx, []nodes.Spec{{ID: 1, Addr: s.addr, Dir: s.dir, Args: []string{binary, "-c", "mosquitto.conf"}, Healthy: s.listens}})
	return err
}

// inheritFileLimit lets child processes open as many files as the hard limit allows. Servers in Go raise their own soft limit,
// but Mosquitto does not.
func inheritFileLimit() error {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return err
	}
	files.Cur = files.Max
	return unix.Setrlimit(unix.RLIMIT_NOFILE, &files)
}

func (s *system) listens(ctx context.Context) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", s.addr)
	if err != nil {
		return err
	}
	return conn.Close()
}

// About says what is measured.
func (s *system) About() driver.About {
	return driver.About{
		System: Driver{}.Name(), Profile: asShipped, Version: s.version, Config: s.settings, Ordered: true,
		Ack: "The message is in the memory of a single process.",
	}
}

// MQTTAddresses returns the only one.
func (s *system) MQTTAddresses() []string { return []string{s.addr} }

// MQTTLeaders returns the only node.
func (*system) MQTTLeaders(context.Context) ([]int, error) { return []int{1}, nil }

// Collect does nothing, because Mosquitto has no garbage collector.
func (*system) Collect(context.Context) error { return nil }

// Close ends the server and removes its directory.
func (s *system) Close(context.Context) error {
	if err := s.Down(); err != nil {
		return err
	}
	return os.RemoveAll(s.dir)
}
