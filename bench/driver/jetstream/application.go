package jetstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/internal/wait"
)

var (
	_ driver.Applications = Driver{}
	_ driver.Host         = (*system)(nil)
)

// entrance is what the file at Access holds.
type entrance struct {
	Servers []string `json:"servers"`
	CA      string   `json:"ca,omitempty"`
}

// Access returns the path of the file that names the servers.
func (s *system) Access() string { return filepath.Join(s.dir, "access.json") }

// admit writes the file that names the servers.
func (s *system) admit() error {
	at := entrance{CA: s.certificate}
	for _, srv := range s.servers {
		at.Servers = append(at.Servers, srv.url())
	}
	text, err := json.Marshal(at)
	if err != nil {
		return fmt.Errorf("access: %w", err)
	}
	if err := os.WriteFile(s.Access(), text, 0o600); err != nil {
		return fmt.Errorf("access: %w", err)
	}
	return nil
}

// Connections asks each server that runs for its clients.
func (s *system) Connections(ctx context.Context) ([]int, error) {
	var all []int
	for i, n := range s.Nodes() {
		if n.PID == 0 {
			continue
		}
		var v struct {
			Connections int `json:"connections"`
		}
		if err := s.servers[i].site.ask(ctx, "varz", &v); err != nil {
			return nil, err
		}
		all = append(all, v.Connections)
	}
	return all, nil
}

// Collect asks for a heap profile after a collection.
func (s *system) Collect(ctx context.Context) error {
	for i, n := range s.Nodes() {
		if n.PID == 0 {
			continue
		}
		if err := driver.CollectGarbage(ctx, fmt.Sprintf("127.0.0.1:%d", s.servers[i].site.Profile)); err != nil {
			return err
		}
	}
	return nil
}

// application is a client with the defaults of nats.go, except that it is patient, never gives up to reconnect, and prints nothing.
type application struct {
	conn  *nats.Conn
	js    jetstream.JetStream
	topic string
}

// Application connects as the library does: to one of the servers after the other. A handshake may take until ctx ends.
func (Driver) Application(ctx context.Context, access string, wires *driver.Wires) (driver.Application, error) {
	text, err := os.ReadFile(access)
	if err != nil {
		return nil, fmt.Errorf("access: %w", err)
	}
	var at entrance
	if err := json.Unmarshal(text, &at); err != nil {
		return nil, fmt.Errorf("access %s: %w", access, err)
	}
	opts := append(counting(wires), nats.MaxReconnects(-1), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if at.CA != "" {
		opts = append(opts, nats.RootCAs(at.CA))
	}
	if end, ok := ctx.Deadline(); ok {
		opts = append(opts, nats.Timeout(time.Until(end)))
	}
	conn, err := nats.Connect(strings.Join(at.Servers, ","), opts...)
	if err != nil {
		wires.Failed.Add(1)
		return nil, fmt.Errorf("connect: %w", err)
	}
	wires.Made.Add(1)
	return &application{conn: conn}, nil
}

// counting are the options that count what becomes of a connection after the first.
func counting(wires *driver.Wires) []nats.Option {
	return []nats.Option{
		nats.ReconnectHandler(func(*nats.Conn) { wires.Made.Add(1) }),
		nats.ReconnectErrHandler(func(*nats.Conn, error) { wires.Failed.Add(1) }),
		nats.DisconnectErrHandler(func(c *nats.Conn, _ error) {
			if !c.IsClosed() {
				wires.Ended.Add(1)
			}
		}),
	}
}

// Prepare needs no server.
func (a *application) Prepare(_ context.Context, topic string) (err error) {
	a.topic = topic
	a.js, err = jetstream.New(a.conn)
	return err
}

// Publish publishes again under the same id, which JetStream remembers, what got no answer in the 5 s of the library.
func (a *application) Publish(ctx context.Context, partition int32, id string, payload []byte) driver.Ack {
	msg := &nats.Msg{Subject: subject(a.topic, int(partition)), Data: payload, Header: nats.Header{jetstream.MsgIDHeader: {id}}}
	for {
		try, cancel := context.WithTimeout(ctx, ackTimeout)
		ack, err := a.js.PublishMsg(try, msg)
		cancel()
		if err == nil {
			return driver.Ack{Partition: partition, Offset: int64(ack.Sequence)}
		}
		if !transient(err) || errors.Is(err, nats.ErrConnectionClosed) {
			return driver.Ack{Err: classify(err), Partition: partition, Offset: driver.NoOffset}
		}
		if !wait.For(ctx, firstPause) {
			return driver.Ack{Err: fmt.Errorf("publish: %w", err), Partition: partition, Offset: driver.NoOffset}
		}
	}
}

// Close closes the connection.
func (a *application) Close(context.Context) error {
	a.conn.Close()
	return nil
}
