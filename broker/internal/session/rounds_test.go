package session

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// writes is a stream that notes what is written, a write each.
type writes struct {
	transport.Stream
	got chan string
}

func (w *writes) Write(b []byte) (int, error) {
	w.got <- string(b)
	return len(b), nil
}

// TestACrowdIsToldInRounds: who rests gets all news in one write and in its turn, unless it pings; everybody else at once.
func TestACrowdIsToldInRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := &Server{rounds: newRounds()}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go srv.rounds.run(ctx)
		got := make(chan string, 4*toldPerSecond)
		client := func(features ...string) *control {
			return &control{c: &conn{srv: srv, features: features}, st: &stream{Stream: &writes{got: got}}}
		}
		resting := func() *control { return client(protocol.FeatureRest, protocol.FeatureRelay) }
		atOnce := func(s *control, who string) {
			s.tell([]byte("news"))
			synctest.Wait()
			require.Len(t, got, 1, who)
			<-got
		}
		atOnce(resting(), "one of few")
		srv.crowded.Store(true)
		atOnce(client(), "a client of the first release")
		atOnce(client(protocol.FeatureRest), "who goes to the leaders itself")
		consumer := resting()
		defer consumer.c.consumer()()
		atOnce(consumer, "a consumer")

		fleet := make([]*control, 2*toldPerSecond)
		for i := range fleet {
			fleet[i] = resting()
			fleet[i].tell([]byte("dead,"))
			fleet[i].tell([]byte("leader"))
		}
		require.NoError(t, fleet[len(fleet)-1].take(protocol.KindPing, (&wire.Ping{Payload: make([]byte, protocol.MinPingBytes)}).Append(nil)))
		require.Contains(t, <-got, "dead,leader")
		time.Sleep(roundDelay - time.Millisecond)
		require.Empty(t, got)
		time.Sleep(time.Second)
		require.InDelta(t, toldPerSecond, len(got), 2)
		time.Sleep(2 * time.Second)
		require.Len(t, got, len(fleet)-1)
		for range len(got) {
			require.Equal(t, "dead,leader", <-got)
		}
	})
}
