package session_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

var seeds = flag.Uint64("seeds", 4, "how many fault schedules TestFaults tries without -short")

const (
	faultDevices  = 4
	faultMessages = 120 // of each device; the odd ones have QoS 2
)

// client keeps the state that MQTT requires of a client across its connections.
type client struct {
	name      string
	random    *rand.Rand
	published int
	open      []*sent
	holds     map[uint16]bool     // the IDs of received messages that are not released
	got       map[string][]string // by key
}

type sent struct {
	id       uint16
	record   batch.Record
	released bool
}

// serve runs one connection until it breaks or stop reports true.
func (c *client) serve(e *edge, conn *conn, breaks, stop func() bool) {
	results := make(chan func(), 1000)
	var send func(*sent)
	send = func(m *sent) {
		exactlyOnce, id := m.id%2 == 1, m.id
		done := func(err error) {
			results <- func() {
				switch {
				case err != nil:
				case exactlyOnce && !m.released:
					m.released = true
					send(m)
				default:
					c.open = slices.DeleteFunc(c.open, func(o *sent) bool { return o == m })
				}
			}
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		var err error
		if !exactlyOnce {
			id = 0
		}
		if m.released {
			err = conn.Release(ctx, id, done)
		} else {
			err = conn.Publish(ctx, "m", m.record, id, done)
		}
		if err != nil {
			conn.Evict(err)
		}
	}
	for i := 0; i < len(c.open) && len(conn.evicted) == 0; i++ {
		send(c.open[i])
	}
	for tick := time.Tick(40 * time.Millisecond); len(conn.evicted) == 0 && !e.dead.Load() && !breaks() && !stop(); {
		select {
		case result := <-results:
			result()
		case <-conn.woken:
			for d, ok := conn.Next(); ok && !e.dead.Load(); d, ok = conn.Next() {
				if breaks() || !c.receive(conn, d, breaks()) {
					return
				}
			}
		case <-tick:
			if n := c.published + 1; n <= faultMessages && len(c.open) < 8 {
				qos := fmt.Sprint(1 + n%2)
				c.published, c.open = n, append(c.open, &sent{id: uint16(n), record: record(c.name+"/"+qos, fmt.Sprint(c.name, " ", n),
					batch.HeaderField{Key: attr.QoS, Value: []byte(qos)})})
				send(c.open[len(c.open)-1])
			}
		}
	}
}

// receive handles a delivery, and reports whether the connection goes on.
func (c *client) receive(conn *conn, d backend.Delivery, answerLost bool) bool {
	if d.Release {
		delete(c.holds, d.ID)
	} else if key, value := string(d.Record.Key), string(d.Record.Value); d.QoS == 2 && !c.holds[d.ID] {
		c.holds[d.ID], c.got[key] = true, append(c.got[key], value)
	} else if d.QoS == 1 && !slices.Contains(c.got[key], value) {
		c.got[key] = append(c.got[key], value)
	}
	switch {
	case answerLost:
	case d.QoS == 2:
		conn.Received(d.ID)
	default:
		conn.Ack(d.ID)
	}
	return !answerLost
}

// TestFaults breaks connections, kills the clients' brokers, replaces leaders and repeats requests. Every device must
// receive every message in order, and one with QoS 2 exactly once.
func TestFaults(t *testing.T) {
	for seed := range testsize.Seeds(*seeds, 1) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { simulate(t, func(_ *testing.T, w *world) { runFaults(w, seed) }) })
	}
}

func runFaults(w *world, seed uint64) {
	var edges [2]atomic.Pointer[edge]
	for i := range edges {
		edges[i].Store(w.start())
	}
	want, clients := map[string][]string{}, make([]*client, faultDevices)
	for i := range clients {
		c := &client{name: fmt.Sprint("d", i), random: rand.New(rand.NewPCG(seed, uint64(i))), holds: map[uint16]bool{}, got: map[string][]string{}}
		conn := edges[0].Load().connect(backend.SessionOptions{ID: c.name, ExpirySeconds: 3600})
		conn.subscribe(subscription("+/1", 1), subscription("#", 2))
		conn.Close(false, 3600)
		for n := 1; n <= faultMessages; n++ {
			key := fmt.Sprint(c.name, "/", 1+n%2)
			want[key] = append(want[key], fmt.Sprint(c.name, " ", n))
		}
		clients[i] = c
	}
	var stopped atomic.Bool
	var wg sync.WaitGroup
	w.lossy.Store(true)
	for _, c := range clients {
		wg.Go(func() {
			for !stopped.Load() {
				e := edges[c.random.IntN(len(edges))].Load()
				conn, err := e.open(backend.SessionOptions{ID: c.name, ExpirySeconds: 3600, Window: 8})
				if err != nil {
					continue
				}
				assert.True(w.t, conn.Present())
				c.serve(e, conn, func() bool { return w.lossy.Load() && c.random.IntN(300) == 0 }, stopped.Load)
				late := time.Duration(c.random.IntN(1500)) * time.Millisecond // the broker may notice after the client is back
				wg.Go(func() { time.Sleep(late); conn.Close(true, 3600) })
			}
		})
	}
	injectFaults(w, rand.New(rand.NewPCG(seed, 99)), edges[:])
	w.lossy.Store(false)
	time.Sleep(time.Minute)
	stopped.Store(true)
	wg.Wait()
	for _, c := range clients {
		require.Equal(w.t, want, c.got, c.name)
	}
	stored := map[string]int{}
	for _, value := range w.log() {
		stored[value]++
	}
	for _, c := range clients {
		for _, value := range want[c.name+"/2"] {
			require.Equal(w.t, 1, stored[value], value)
		}
	}
}

func injectFaults(w *world, random *rand.Rand, edges []atomic.Pointer[edge]) {
	for n := range sessionstore.Partitions {
		w.partition(backendtest.SessionsTopicID, n).Delay(func() time.Duration { return rand.N(10 * time.Millisecond) })
	}
	for range 100 {
		time.Sleep(time.Duration(random.IntN(400_000)) * time.Microsecond)
		tp := protocol.TopicPartition{Topic: backendtest.SessionsTopicID, Partition: sessionstore.PartitionOf(fmt.Sprint("d", random.IntN(faultDevices)))}
		switch random.IntN(10) {
		case 0:
			edges[random.IntN(len(edges))].Swap(w.start()).dead.Store(true)
			continue
		case 1, 2, 3:
			tp = protocol.TopicPartition{Topic: topicID, Partition: protocol.Partition(random.IntN(3))}
		}
		p := w.partition(tp.Topic, int(tp.Partition))
		p.Lose()
		time.Sleep(time.Duration(random.IntN(100)) * time.Millisecond)
		p.Lead()
		w.Leaders.Observe(wire.Leader{Topic: tp.Topic, Partition: tp.Partition, Leader: 1, Epoch: p.Epoch()})
	}
}
