package neighbours

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// backlog is how many bytes wait for a neighbour's consumers, and how many each asks for. It exceeds a socket's buffers.
const backlog = 8 << 20

// behaviour is what each client of a neighbour does, in any protocol. A client connects again when it has finished.
type behaviour struct {
	clients  int
	link     link
	size     int           // of a message
	inFlight int           // a client keeps this many publishes in flight
	groups   int           // the clients consume in this many groups, and a native client publishes for them
	noAck    bool          // they acknowledge nothing
	full     bool          // the topic is a queue of 1 MiB that nobody drains
	hold     time.Duration // a client that neither publishes nor consumes stays connected for this long
}

var behaviours = map[string]behaviour{
	"flood":       {clients: 8, size: 64 << 10, inFlight: 256},
	"slow-link":   {clients: 100, size: 900 << 10, inFlight: 1, link: link{uploadRate: 32 << 10}},
	"full-topic":  {clients: 16, size: 64 << 10, inFlight: 16, full: true},
	"not-reading": {clients: 40, size: 128 << 10, groups: 40, link: link{readLimit: 32 << 10}},
	"not-acking":  {clients: 16, size: 32 << 10, groups: 4, noAck: true},
	"waiting":     {clients: 200, groups: 1},
	"storm":       {clients: 64},
	"idle":        {clients: 1100, hold: 15 * time.Second},
}

// Default has each behaviour at least once, and each protocol four times.
var Default = []string{
	"native-flood", "native-not-reading", "native-not-acking", "native-storm",
	"kafka-flood", "kafka-not-reading", "kafka-slow-link", "kafka-idle",
	"mqtt-flood", "mqtt-not-acking", "mqtt-slow-link", "mqtt-storm",
	"http-flood", "http-not-reading", "http-full-topic", "http-waiting",
}

// All returns the names of all neighbours, which have the form PROTOCOL-BEHAVIOUR.
func All() (names []string) {
	for _, protocol := range protocols {
		for _, b := range slices.Sorted(maps.Keys(behaviours)) {
			names = append(names, protocol+"-"+b)
		}
	}
	return names
}

func parseName(name string) (protocol string, b behaviour) {
	protocol, rest, _ := strings.Cut(name, "-")
	return protocol, behaviours[rest]
}

// activity shows that a neighbour has reached the broker, and how the broker has treated it.
type activity struct {
	Logins, Published, Received, Errors int
	LastError                           string
}

type neighbour struct {
	endpoint
	behaviour
	protocol string
	payload  []byte
	early    chan session // see connectEarly

	mu       sync.Mutex
	activity activity
}

func newNeighbour(name string, e endpoint) *neighbour {
	n := &neighbour{endpoint: e}
	n.protocol, n.behaviour = parseName(name)
	random := make([]byte, n.size/4*3)
	_, _ = rand.Read(random) // It never fails.
	n.payload = base64.StdEncoding.AppendEncode(nil, random)
	return n
}

// count records the result of an operation, and reports whether it has succeeded. successes may be nil.
func (n *neighbour) count(successes *int, err error) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err != nil {
		n.activity.Errors++
		n.activity.LastError = err.Error()
	} else if successes != nil {
		*successes++
	}
	return err == nil
}

// startFeed publishes the backlog, and then 50 messages a second until ctx ends.
func (n *neighbour) startFeed(ctx context.Context) error {
	if n.groups == 0 || n.size == 0 {
		return nil
	}
	s, err := n.open(ctx, "native", link{})
	if err != nil {
		return err
	}
	publish := func() { n.count(&n.activity.Published, s.publish(ctx, n.payload)) }
	concurrently(backlog/n.size, func(int) { publish() })
	go wait.Every(ctx, 20*time.Millisecond, publish)
	return nil
}

// connectEarly logs some clients in before any misbehaves. Otherwise, one neighbour's storm could keep another's flood from
// ever reaching the broker.
func (n *neighbour) connectEarly(ctx context.Context) {
	n.early = make(chan session, min(n.clients, 16))
	defer close(n.early)
	concurrently(cap(n.early), func(int) {
		if s, err := n.open(ctx, n.protocol, n.link); n.count(nil, err) {
			n.early <- s
		}
	})
}

func (n *neighbour) connect(ctx context.Context) (session, error) {
	if s, ok := <-n.early; ok {
		return s, nil
	}
	return n.open(ctx, n.protocol, n.link)
}

func (n *neighbour) runClient(ctx context.Context, id int) {
	for ctx.Err() == nil {
		s, err := n.connect(ctx)
		if n.count(&n.activity.Logins, err) {
			err = n.misbehave(ctx, s, id)
			n.count(nil, err)
			s.close()
		}
		if err != nil { // All clients together retry at most 200 times a second.
			wait.For(ctx, time.Duration(n.clients)*5*time.Millisecond)
		}
	}
}

func (n *neighbour) misbehave(ctx context.Context, s session, id int) error {
	switch {
	case n.inFlight > 0:
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		publish := untilError(func() error {
			err := s.publish(ctx, n.payload)
			if err == nil {
				n.count(&n.activity.Published, nil)
			}
			return err
		})
		concurrently(n.inFlight, func(int) { cancel(publish()) })
		return context.Cause(ctx)
	case n.groups > 0:
		run, err := s.subscribe(ctx, consumer{
			group: fmt.Sprint(n.Topic, id%n.groups), noAck: n.noAck, handle: func([]byte) { n.count(&n.activity.Received, nil) },
		})
		if err != nil {
			return err
		}
		return run()
	}
	wait.For(ctx, n.hold)
	return nil
}

func concurrently(n int, f func(int)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { f(i) })
	}
	all.Wait()
}
