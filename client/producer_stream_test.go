package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/client/internal/outbox"
	"github.com/trunkline/trunkline/internal/bufpool"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// unwired returns a client whose topic "t" has one partition, for tests that play the part of its streams.
// A test must call it in a synctest bubble; a benchmark gets real sockets.
func unwired(tb testing.TB) *Client {
	if _, ok := tb.(*testing.T); ok && Network == nil {
		UseSimnet(tb)
	}
	fc, err := fakebroker.New(fakebroker.Config{Nodes: 1, Network: Network})
	require.NoError(tb, err)
	tb.Cleanup(fc.Close)
	fc.CreateTopic("t", 1)
	c, err := Connect(tb.Context(), fc.Addrs(), WithTLSConfig(fc.TLS()))
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, c.Close(context.Background())) })
	return c
}

// played is a lane that makes a batch of each record, whose writer and reader are the test.
type played struct {
	*partitionProducer
	t   *testing.T
	s   produceStream
	buf []byte
}

func play(t *testing.T, maxInFlight int) *played {
	cfg := producerConfig{bufferBytes: 1 << 20, batchBytes: 1, maxInFlight: maxInFlight}
	return &played{partitionProducer: newPartitionProducer(&Producer{c: &Client{hooks: newHookList(nil)}, cfg: cfg}, 0), t: t, s: unwiredStream()}
}

func unwiredStream() produceStream {
	cn := new(conn.Conn)
	return produceStream{cn: cn, upload: cn.NewUpload(nil)}
}

func (p *played) queue(value []byte) {
	r := batch.Record{Value: value}
	require.NoError(p.t, p.add(p.t.Context(), &outbox.Item{Record: r, Size: batch.EncodedSize(&r), Tag: new(pendingRecord)}))
}

// next gathers as the writer of the current stream. Between calls there may be no stream, so that queue sends nothing.
func (p *played) next() ([]byte, time.Duration) {
	defer p.setStream(p.stream)
	p.setStream(&p.s)
	return p.gather(&p.s, &p.buf)
}

// write does what the writer does until it waits, and returns for how long that is at most.
func (p *played) write() time.Duration {
	for {
		if out, again := p.next(); len(out) == 0 {
			return again
		}
	}
}

func (p *played) answer(base protocol.Sequence) {
	require.NoError(p.t, p.acknowledge(&p.s, &wire.ProduceAck{BaseSequence: base, Count: 1}))
}

func (p *played) woken() bool {
	select {
	case <-p.wake:
		return true
	default:
		return false
	}
}

func TestWriterIsWokenWhenItCanWrite(t *testing.T) {
	p := play(t, 1)
	p.queue(nil)
	require.True(t, p.woken())
	p.write()
	p.queue(nil)
	require.False(t, p.woken(), "the window is full")
	p.answer(0)
	require.True(t, p.woken())
	p.write()
	require.NotNil(t, p.s.unwatch)
	p.answer(1)
	require.False(t, p.woken(), "nothing is left")
	require.Nil(t, p.s.unwatch, "the broker owes nothing")
}

// TestAnswersAreOverdue counts from the last write or answer, of which the writer is not told.
func TestAnswersAreOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := play(t, 2)
		p.write()
		time.Sleep(time.Hour)
		require.Equal(t, ackTimeout, p.write(), "it must be back before a lone record that its caller sends is overdue")
		p.queue(nil)
		p.queue(nil)
		require.Equal(t, ackTimeout, p.write())
		time.Sleep(time.Second)
		p.answer(0)
		time.Sleep(ackTimeout - time.Second)
		require.Equal(t, time.Second, p.write())
		time.Sleep(time.Second)
		require.Zero(t, p.write())
	})
}

// TestFrameIsKeptWhileItIsWritten: else a broker that answers too early would be sent the records of others.
func TestFrameIsKeptWhileItIsWritten(t *testing.T) {
	p := play(t, 1)
	p.queue(make([]byte, gatherBytes))
	out, _ := p.next()
	p.answer(0)
	for range 10 {
		require.NotSame(t, &out[0], &bufpool.Get(len(out))[0])
	}
}

func TestLoneRecordIsSentByItsCaller(t *testing.T) {
	for name, c := range map[string]struct {
		before         func(p *played)
		size           int
		sealed, direct bool
	}{
		"alone":                 {func(*played) {}, 1, true, true},
		"large":                 {func(*played) {}, inlineSendBytes, false, false},
		"the writer is at work": {func(p *played) { p.s.idle = false }, 1, false, false},
		"the session ends":      {func(p *played) { p.s.ctxErr = func() error { return ErrFenced } }, 1, false, false},
		"a new identity":        {func(p *played) { _ = p.resetSequence(false, errDeliveryTimeout) }, 1, false, false},
		"QUIC does not take it": {func(p *played) { p.s.st.Abort() }, 1, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := unwired(t)
				var cn *conn.Conn
				require.Eventually(t, func() bool {
					cn, _, _ = cl.cluster.Conn(1)
					return cn != nil
				}, time.Minute, time.Millisecond)
				st, err := cn.OpenStream(t.Context())
				require.NoError(t, err)
				defer st.Abort()
				p, used := play(t, 1), 0
				p.s.st, p.s.ctxErr, p.s.used = st, t.Context().Err, func(bytes int) { used += bytes }
				p.setStream(&p.s)
				p.write()
				c.before(p)
				p.queue(make([]byte, c.size))
				require.Equal(t, c.sealed, p.box.InFlight() == 1)
				require.Equal(t, c.direct, used > 0)
				require.Equal(t, c.direct, p.s.unwatch != nil)
				require.Equal(t, c.direct, !p.woken())
				p.write()
				require.Equal(t, 1, p.box.Oldest().Attempts, "it is sent once, by whomever")
			})
		})
	}
}
