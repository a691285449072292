package driver

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
)

// Applications is a Driver whose clients can also be made as an application makes them: with the defaults of the client library and a
// list of all nodes. Thousands of them say what a cluster does for a fleet; Producer is made for the most messages through a few.
type Applications interface {
	Driver
	// Application connects a client to the cluster behind Host.Access, also from another process. It tries once, as the library does by
	// itself, at most until ctx ends, and counts what becomes of its connections.
	Application(ctx context.Context, access string, wires *Wires) (Application, error)
}

// Wires count what became of the connections of Applications, as their libraries say it.
type Wires struct {
	Made   atomic.Int64 // ready to be used
	Failed atomic.Int64 // attempts that came to nothing: refused, timed out, given up
	Ended  atomic.Int64 // made ones that ended, unless their application was closed
}

// Application is a client that publishes one message at a time. Publish may be called from any goroutine after Prepare.
type Application interface {
	// Prepare makes what publishing to a topic of CreateTopic needs, once, before the first Publish.
	Prepare(ctx context.Context, topic string) error
	// Publish waits for the acknowledgement and tries until ctx ends, without storing the message twice. id is unique in the topic.
	Publish(ctx context.Context, partition int32, id string, payload []byte) Ack
	Close(ctx context.Context) error
}

// Host is a System that applications can connect to. Its nodes are own ones.
type Host interface {
	Collector
	// Access returns the path of a file that tells Application how to connect. It is there as long as the system.
	Access() string
	// Connections returns how many connections clients have to each node that runs, those of the bench itself included.
	Connections(ctx context.Context) ([]int, error)
}

// Collector is a System whose memory can be measured.
type Collector interface {
	System
	// Collect makes every node that runs collect its garbage, so that its memory shows what it needs.
	Collect(ctx context.Context) error
}

// CollectGarbage makes a Go server collect its garbage: a heap profile with gc=1, read from the profiler at addr, begins with that.
func CollectGarbage(ctx context.Context, addr string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/debug/pprof/heap?gc=1", nil)
	if err != nil {
		return fmt.Errorf("collect garbage: %w", err)
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return fmt.Errorf("collect garbage: %w", err)
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		return fmt.Errorf("collect garbage at %s: %s %w", addr, resp.Status, err)
	}
	return nil
}
