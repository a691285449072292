package liveness

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
)

// TestPingOfALargeClusterIsOnePiece: each broker gets one from each other one in each interval, and each is about all of them. So what is done
// for every broker in it is done as often as the square of their number.
func TestPingOfALargeClusterIsOnePiece(t *testing.T) {
	n := testsize.Pick[protocol.BrokerID](128, 32)
	s := newSim(int(n))
	s.run(2 * testInterval)
	m := s.cores[2].next(s.now)
	b, seq := m.append(nil), m.seq
	require.LessOrEqual(t, testing.AllocsPerRun(100, func() {
		m, err := parsePing(b)
		require.NoError(t, err)
		seq++
		m.seq = seq
		s.cores[1].ping(s.now, 2, m)
	}), 1.0, "allocations")
	sees, ok := s.cores[1].peers[2].report.of(n)
	require.True(t, ok && sees.heard)
	_, ok = s.cores[1].peers[2].report.of(n + 1)
	require.False(t, ok)
}

// BenchmarkInterval is what one broker does in each PingInterval, but for the network: it tells all others what it sees, and takes in what each
// of them says.
func BenchmarkInterval(b *testing.B) {
	for _, n := range []int{16, 64, 255} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			s := newSim(n)
			s.run(2 * testInterval)
			c, pings := s.cores[1], make([][]byte, n+1)
			for id := 2; id <= n; id++ {
				m := s.cores[protocol.BrokerID(id)].next(s.now)
				pings[id] = m.append(nil)
			}
			at, seq := s.now, uint64(1000)
			b.ReportAllocs()
			for b.Loop() {
				at, seq = at.Add(time.Microsecond), seq+1
				c.tick(at, condition{})
				c.suspects(at)
				m := c.next(at)
				pings[1] = m.append(pings[1][:0])
				for id := 2; id <= n; id++ {
					m, err := parsePing(pings[id])
					if err != nil {
						b.Fatal(err)
					}
					m.seq = seq
					c.ping(at, protocol.BrokerID(id), m)
				}
			}
		})
	}
}
