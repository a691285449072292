package broker

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/internal/sockets"
)

func TestInProcessClientGoesAroundABrokenLink(t *testing.T) {
	for _, clientPortToo := range []bool{false, true} {
		simulate(t, func(t *testing.T) {
			network := host.Network.(*simnet.Network)
			source := func(id int) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 1, byte(id)}) }
			p := newClusterWith(t, 3, func(c Config) Config {
				c.machine.Network = dialsFrom{network, network.Process(source(int(c.Broker)))}
				return c
			})
			p.topic("calls", 3, 1)
			p.await("settled", p.settled)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			b := p.brokers[1]
			c, err := connect(ctx, []string{b.Addr()}, trust(b), sockets.InProcessOption(b.DialInProcess).(client.Option))
			require.NoError(t, err)
			defer c.Close(ctx)
			use := func(reachesAll bool) {
				all, err := c.Admin().ClusterStatus(ctx)
				require.NoError(t, err)
				for _, s := range all {
					require.Equal(t, reachesAll || s.ID != 2, s.Err == nil, s.Err)
				}
				for i := range 12 {
					_, err := c.Publish(ctx, "calls", client.Record{Key: fmt.Append(nil, i)})
					require.NoError(t, err)
				}
			}
			use(true)
			blocked := func(from, to netip.AddrPort) bool {
				return from.Addr() == source(1) && to.String() == p.members[1].Raft || from.Addr() == source(2) && to.String() == p.members[0].Raft ||
					clientPortToo && to.String() == p.members[1].Listen
			}
			network.SetLinks(func(from, to netip.AddrPort) simnet.Link {
				return simnet.Link{Down: blocked(from, to) || blocked(to, from)}
			})
			use(!clientPortToo)
			network.SetLinks(func(_, _ netip.AddrPort) simnet.Link { return simnet.Link{} })
			time.Sleep(10 * time.Second)
			use(true)
		})
	}
}

// dialsFrom gives a broker a source address of its own.
type dialsFrom struct {
	*simnet.Network
	process *simnet.Process
}

func (d dialsFrom) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	return d.process.DialContext(ctx, network, addr)
}
