package trunkline

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/vitals"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

var (
	_ driver.Applications = Driver{}
	_ driver.Host         = (*system)(nil)
)

// Access returns the path of the context file.
func (s *system) Access() string { return s.cluster.Context() }

// Connections asks each broker that runs.
func (s *system) Connections(ctx context.Context) ([]int, error) {
	var all []int
	for _, b := range s.cluster.Brokers() {
		if b.PID == 0 {
			continue
		}
		m, err := vitals.Metrics(ctx, b, "trunkline_session_connections")
		if err != nil {
			return nil, err
		}
		all = append(all, int(m["trunkline_session_connections"]))
	}
	return all, nil
}

// Collect asks for a heap profile after a collection.
func (s *system) Collect(ctx context.Context) error {
	for _, b := range s.cluster.Brokers() {
		if b.PID == 0 {
			continue
		}
		if err := driver.CollectGarbage(ctx, b.Admin); err != nil {
			return err
		}
	}
	return nil
}

// application is a client with the defaults of the SDK.
type application struct {
	client   *client.Client
	producer *client.Producer
	wires    *driver.Wires
	leaving  atomic.Bool // closed by its user
}

// Application connects by the context file. The SDK tries until ctx ends.
func (Driver) Application(ctx context.Context, access string, wires *driver.Wires) (driver.Application, error) {
	file, err := client.LoadContext(access)
	if err != nil {
		return nil, err
	}
	opts, err := file.Options()
	if err != nil {
		return nil, err
	}
	a := &application{wires: wires}
	a.client, err = client.Connect(ctx, file.Brokers, append(opts, client.WithHooks(a))...)
	if err != nil {
		return nil, err
	}
	return a, nil
}

// OnConnect counts a connection.
func (a *application) OnConnect(protocol.BrokerID, string, time.Duration) { a.wires.Made.Add(1) }

// OnDialFailed counts an attempt that came to nothing.
func (a *application) OnDialFailed(string, error) { a.wires.Failed.Add(1) }

// OnDisconnect counts a connection that ended while the application went on.
func (a *application) OnDisconnect(protocol.BrokerID, string, error) {
	if !a.leaving.Load() {
		a.wires.Ended.Add(1)
	}
}

// Prepare makes a producer.
func (a *application) Prepare(ctx context.Context, topic string) (err error) {
	a.producer, err = a.client.Producer(ctx, topic)
	return err
}

// Publish needs no id: the producer numbers its records.
func (a *application) Publish(ctx context.Context, partition int32, _ string, payload []byte) driver.Ack {
	return ack(a.producer.Publish(ctx, client.Record{Value: payload, Partition: client.OnPartition(int(partition))}))
}

// Close flushes and closes the client.
func (a *application) Close(ctx context.Context) error {
	a.leaving.Store(true)
	var err error
	if a.producer != nil {
		err = a.producer.Close(ctx)
	}
	return errors.Join(err, a.client.Close(ctx))
}
