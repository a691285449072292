package native

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestNothingStaysOfClients that are gone, whatever they were doing when they went, on either side of a relay.
func TestNothingStaysOfClients(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newPair(t, func(c *config) { c.Limits.BodyTimeout = time.Second })
		p.led.Fill(20, 1, 100<<10)
		var all sync.WaitGroup
		for seed := range testsize.Seeds(24, 8) {
			r := rand.New(rand.NewPCG(seed, 1))
			c := p.connect()
			all.Go(func() {
				for i := range 1 + r.IntN(6) {
					l := p.near.lane(c)
					var b []byte
					switch r.IntN(5) {
					case 0:
						b = wire.AppendFrame(nil, protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1, Partition: 3, Producer: protocol.ProducerID(100*seed + uint64(i) + 1000)})
						b = frame.Append(b, protocol.KindProduce, make([]byte, 60<<10)) // no batch
					case 1:
						b = wire.AppendFrame(nil, protocol.KindConsumeOpen, &wire.ConsumeOpen{Topic: 1, Partition: 3, CreditBytes: 1 << 30})
					case 2:
						b = wire.AppendFrame(nil, protocol.KindConsumeOpen, &wire.ConsumeOpen{
							Topic: 1, Partition: 3, CreditBytes: 1 << 20, Subscription: "sub", Consumer: fmt.Sprint("c", seed)})
					case 3:
						b = wire.AppendFrame(nil, protocol.KindJoin, &wire.Join{Topic: 1, Subscription: "sub", Consumer: fmt.Sprint("c", seed), Broker: 2})
					case 4:
						b = wire.AppendFrame(nil, protocol.KindRequest, &wire.Request{Metadata: &wire.MetadataRequest{}})
					}
					if r.IntN(3) == 0 {
						b = b[:r.IntN(len(b))]
					}
					_, _ = l.Write(b)
					time.Sleep(time.Duration(r.IntN(5)) * time.Millisecond)
					if r.IntN(4) == 0 {
						l.Reset()
					}
				}
				c.Hangup()
			})
		}
		for i := range 8 { // brokers 2 and 4 are the same one, which loses its connections now and then
			time.Sleep(3 * time.Millisecond)
			p.near.Leaders.Observe(wire.Leader{Topic: 1, Partition: 3, Leader: protocol.BrokerID(2 + i%2*2), Epoch: protocol.Epoch(20 + i)})
			if i%4 == 3 {
				p.cut()
			}
		}
		all.Wait()
		for _, w := range []*world{p.near, p.far} {
			require.Eventually(t, func() bool { return len(w.srv.all()) == 0 }, patience, time.Millisecond)
			require.Zero(t, w.srv.cfg.Budgets().Publishes.Usage().Used)
			require.Zero(t, w.srv.cfg.Watcher.Waiting())
			_, consumers := w.backend.Consumers(tp3, "sub")
			require.Empty(t, consumers)
		}
	})
}
