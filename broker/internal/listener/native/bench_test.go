package native

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// nullPartition acks at once and keeps nothing.
type nullPartition struct{ *backendtest.Partition }

func (p nullPartition) Append(_ context.Context, _ []byte, done func(backend.Ack)) error {
	done(backend.Ack{Epoch: 1})
	return nil
}

type nullPartitions struct{ p routing.Partition }

func (n nullPartitions) Partition(protocol.TopicPartition) (routing.Partition, bool) {
	return n.p, true
}

func benchServer(b *testing.B) (*transporttest.Client, *backendtest.Partition) {
	p := backendtest.NewPartition(b)
	cfg := config{Config: backendtest.NewCluster(b).Config(), Limits: Limits{HeartbeatLost: time.Hour}}
	cfg.Partitions = nullPartitions{nullPartition{p}}
	srv, _ := cfg.start(b)
	server, client := transporttest.Certificates(b)
	l := transporttest.Listen(b, transport.Config{TLS: server})
	go func() { _ = srv.Serve(context.Background(), l) }()
	b.Cleanup(srv.Close)
	c := transporttest.Dial(b, l.Addr(), client)
	ctl := c.Open(b)
	_, err := ctl.Write(wire.AppendFrame(nil, protocol.KindHello, &hello))
	require.NoError(b, err)
	_, _, err = frame.NewReader(ctl).Next()
	require.NoError(b, err)
	return c, p
}

// BenchmarkProduce measures the road from a client's stream to the partition and back.
func BenchmarkProduce(b *testing.B) {
	for _, x := range []struct {
		name        string
		count, size int
	}{{"4KiB", 16, 256}, {"64KiB", 256, 256}, {"256KiB", 256, 1024}} {
		b.Run(x.name, func(b *testing.B) {
			c, _ := benchServer(b)
			s := c.Open(b)
			_, err := s.Write(wire.AppendFrame(nil, protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1, Producer: 7}))
			require.NoError(b, err)
			r := frame.NewReader(s)
			_, _, err = r.Next()
			require.NoError(b, err)
			one := frame.Append(nil, protocol.KindProduce, consumetest.MakeBatch(7, 0, x.count, x.size))
			slots := make(chan struct{}, 16)
			b.SetBytes(int64(len(one)))
			b.ResetTimer()
			go func() {
				for range b.N {
					slots <- struct{}{}
					if _, err := s.Write(one); err != nil {
						return
					}
				}
			}()
			for range b.N {
				_, _, err := r.Next()
				require.NoError(b, err)
				<-slots
			}
		})
	}
}

// BenchmarkDeliver measures the road from the log to a client's stream.
func BenchmarkDeliver(b *testing.B) {
	c, p := benchServer(b)
	p.Fill(64, 64, 1024) // 4 MiB, read again and again
	var size int64
	b.ResetTimer()
	for range b.N {
		s := c.Open(b)
		open := wire.ConsumeOpen{Topic: 1, CreditBytes: 1 << 30, StopAtEnd: true}
		_, err := s.Write(wire.AppendFrame(nil, protocol.KindConsumeOpen, &open))
		require.NoError(b, err)
		r := frame.NewReader(s)
		for {
			_, body, err := r.Next()
			if err != nil {
				break
			}
			size += int64(len(body))
		}
		_ = s.Close()
	}
	b.SetBytes(size / int64(b.N))
}

// BenchmarkMetadataChange tells 10 000 clients in a cluster of 2 000 topics of which one changes: nobody's, or that of each tenth client.
func BenchmarkMetadataChange(b *testing.B) {
	for name, users := range map[string]int{"unused": 0, "used": 1000} {
		b.Run(name, func(b *testing.B) {
			cfg := config{Config: backendtest.NewCluster(b).Config()}
			manyTopics(&cfg)
			srv, _ := cfg.start(b)
			h := srv.hubs[""]
			clients := make([]*control, 10_000)
			for i := range clients {
				clients[i] = &control{c: &conn{srv: new(Server)}, writing: true}
				topic := fmt.Sprintf("calls.region-%04d", 1+i%1999)
				if i < users {
					topic = "t"
				}
				h.subscribe(clients[i], &wire.MetadataSubscribe{Changes: true, Named: true, Topics: []string{topic}})
			}
			for b.Loop() {
				h.mu.Lock()
				changed := *h.now.Topic("t")
				changed.Replicas++
				h.now = h.now.With(&changed)
				h.mu.Unlock()
				h.update()
			}
		})
	}
}
