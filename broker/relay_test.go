package broker

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// lineClient speaks the protocol on one connection to one broker.
type lineClient struct {
	*transporttest.Client
	t       *testing.T
	control *transporttest.Stream
}

// connect connects to one broker and names features.
func (p *testCluster) connect(id protocol.BrokerID, features ...string) *lineClient {
	p.t.Helper()
	c := p.dial(id)
	var ok wire.HelloOK
	require.NoError(p.t, ask(c.control, protocol.KindHello, &wire.Hello{ClientName: "one", MinVersion: 1, MaxVersion: 1, Features: features}, &ok))
	require.Equal(p.t, features, ok.Features)
	return c
}

// dial connects to one broker, which is told nothing yet.
func (p *testCluster) dial(id protocol.BrokerID) *lineClient {
	p.t.Helper()
	pem, err := host.FS.ReadAll(filepath.Join(p.dir, "ca", "ca.pem"))
	require.NoError(p.t, err)
	roots := x509.NewCertPool()
	require.True(p.t, roots.AppendCertsFromPEM(pem))
	addr, err := net.ResolveUDPAddr("udp", p.brokers[id].self.Listen)
	require.NoError(p.t, err)
	c := &lineClient{t: p.t, Client: transporttest.DialFrom(p.t, udpSocket(p.t), addr, &tls.Config{RootCAs: roots, ServerName: "localhost", NextProtos: []string{protocol.ALPN}})}
	c.control = c.Open(p.t)
	return c
}

// ping keeps the client alive until ctx ends.
func (c *lineClient) ping(ctx context.Context) {
	for ctx.Err() == nil {
		_, _ = c.control.Write(wire.AppendFrame(nil, protocol.KindPing, &wire.Ping{Payload: make([]byte, protocol.MinPingBytes)}))
		time.Sleep(450 * time.Millisecond)
	}
}

type message interface{ Append([]byte) []byte }

// ask sends a frame and reads the answer to it; an Error frame comes back as an error.
func ask(s io.ReadWriter, kind protocol.Kind, m message, answer interface{ Decode([]byte) error }) error {
	if _, err := s.Write(wire.AppendFrame(nil, kind, m)); err != nil {
		return err
	}
	_, body, err := next(frame.NewReader(s))
	if err != nil {
		return err
	}
	return answer.Decode(body)
}

func next(r *frame.Reader) (protocol.Kind, []byte, error) {
	kind, body, err := r.Next()
	if err == nil && kind == protocol.KindError {
		var e wire.Error
		if err = e.Decode(body); err == nil {
			err = e.Err()
		}
	}
	return kind, body, err
}

// stream runs one stream after the other until f reports that it is done. Only errors that a client may try again after are allowed.
func (c *lineClient) stream(ctx context.Context, f func(*transporttest.Stream) (done bool, err error)) error {
	for {
		s, err := c.OpenStreamSync(ctx)
		if err != nil {
			return err
		}
		st := &transporttest.Stream{Stream: s}
		done, err := f(st)
		st.Reset()
		if done {
			return nil
		}
		if pe, told := err.(*protocol.Error); told && !pe.Code.Retryable() { //nolint:errorlint // as it was sent
			return err
		}
		if ctx.Err() != nil {
			return fmt.Errorf("too late: %w", err)
		}
	}
}

// publish appends the records from acked up to n, several at a time. The value of each is its sequence number.
func (c *lineClient) publish(ctx context.Context, tp protocol.TopicPartition, acked, n int) error {
	id := protocol.ProducerID(100 + tp.Partition)
	return c.stream(ctx, func(s *transporttest.Stream) (bool, error) {
		open := wire.ProduceOpen{Topic: tp.Topic, Partition: tp.Partition, Producer: id}
		if _, err := s.Write(wire.AppendFrame(nil, protocol.KindProduceOpen, &open)); err != nil {
			return false, err
		}
		r := frame.NewReader(s)
		if _, _, err := next(r); err != nil {
			return false, err
		}
		for sent := acked; acked < n; {
			for ; sent < min(n, acked+8); sent++ {
				b := batch.NewBuilder(batch.None)
				b.Add(batch.Record{Value: binary.BigEndian.AppendUint64(nil, uint64(sent))})
				raw, err := b.Build(nil, id, 0, protocol.Sequence(sent))
				if err != nil {
					return true, err
				}
				if _, err := s.Write(frame.Append(nil, protocol.KindProduce, raw)); err != nil {
					return false, err
				}
			}
			_, body, err := next(r)
			if err != nil {
				return false, err
			}
			var a wire.ProduceAck
			if err := a.Decode(body); err != nil || a.Code != 0 {
				return false, err
			}
			if a.BaseSequence != protocol.Sequence(acked) || a.BaseOffset != protocol.Offset(acked) {
				return false, protocol.Errorf(protocol.CodeInternal, "%s: %d is acknowledged as %+v", tp, acked, a)
			}
			acked++
		}
		return true, nil
	})
}

// join joins a subscription on a broker and waits until it has named so many partitions.
func (c *lineClient) join(topic protocol.TopicID, broker protocol.BrokerID, partitions int) {
	s := c.Open(c.t)
	var first, share wire.Share
	m := &wire.Join{Topic: topic, Subscription: "joined", Consumer: "one", Broker: broker}
	require.NoError(c.t, ask(s, protocol.KindJoin, m, &first))
	for r := frame.NewReader(s); partitions > 0; partitions -= len(share.Partitions) {
		_, body, err := next(r)
		require.NoError(c.t, err)
		require.NoError(c.t, share.Decode(body))
	}
}

// receive reads n records in order as a consumer of a subscription.
func (c *lineClient) receive(ctx context.Context, tp protocol.TopicPartition, n int) error {
	at := protocol.Offset(0)
	return c.stream(ctx, func(s *transporttest.Stream) (bool, error) {
		open := wire.ConsumeOpen{Topic: tp.Topic, Partition: tp.Partition, Subscription: "all", Consumer: "one", CreditBytes: 1 << 20}
		if _, err := s.Write(wire.AppendFrame(nil, protocol.KindConsumeOpen, &open)); err != nil {
			return false, err
		}
		for r := frame.NewReader(s); at < protocol.Offset(n); {
			kind, body, err := next(r)
			if err != nil {
				return false, err
			}
			if kind != protocol.KindDeliver {
				continue
			}
			turn := protocol.Activation(binary.BigEndian.Uint64(body))
			if err := read(body[protocol.DeliverHeaderSize:], &at); err != nil {
				return false, err
			}
			ack := wire.AppendFrame(nil, protocol.KindAck, &wire.Ack{Activation: turn, Offset: at})
			if _, err := s.Write(wire.AppendFrame(ack, protocol.KindCredit, &wire.Credit{Bytes: uint32(len(body))})); err != nil {
				return false, err
			}
		}
		return true, nil
	})
}

// read checks the records from at on; those below were delivered before.
func read(batches []byte, at *protocol.Offset) error {
	for len(batches) > 0 {
		one, rest, err := batch.Split(batches)
		if err != nil {
			return err
		}
		batches = rest
		it, err := batch.Records(one, batch.ReadOptions{})
		if err != nil {
			return err
		}
		for o := it.Header().BaseOffset; ; o++ {
			rec, ok := it.Next()
			if !ok {
				break
			}
			if o > *at || binary.BigEndian.Uint64(rec.Value) != uint64(o) {
				return protocol.Errorf(protocol.CodeInternal, "offset %d follows %d with value %x", o, *at, rec.Value)
			}
			*at = max(*at, o+1)
		}
	}
	return nil
}

// TestOneConnectionReachesAllPartitions: through one broker, while the leaders behind it die.
func TestOneConnectionReachesAllPartitions(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		const partitions, records = 6, 800
		p := newCluster(t, 3)
		p.topic("calls", partitions, 3)
		p.await("leaders spread", func() bool { return p.leading(1) == 2 && p.leading(2) == 2 && p.leading(3) == 2 })
		c := p.connect(1, protocol.FeatureRelay, protocol.FeatureShares)
		defer c.Hangup()
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		go c.ping(ctx)
		topic, _ := p.any().meta.Image().TopicNamed("calls")
		for id := range protocol.BrokerID(3) {
			c.join(topic.ID, id+1, partitions/3)
		}
		var work errgroup.Group
		for i := range protocol.Partition(partitions) {
			tp := protocol.TopicPartition{Topic: topic.ID, Partition: i}
			work.Go(func() error { return c.receive(ctx, tp, records) })
		}
		for round, id := range []protocol.BrokerID{2, 3} {
			var publishers errgroup.Group
			from, to := round*records/2, (round+1)*records/2
			for i := range protocol.Partition(partitions) {
				tp := protocol.TopicPartition{Topic: topic.ID, Partition: i}
				publishers.Go(func() error { return c.publish(ctx, tp, from, to) })
			}
			stored := func() int { return int(p.recordsOf(protocol.TopicPartition{Topic: topic.ID})) }
			p.await("the first records", func() bool { return stored() > from })
			require.Less(t, stored(), to, "the broker must stop while records are in flight")
			p.close(id)
			p.await("the others lead", func() bool { return p.leading(1)+p.leading(5-id) == partitions })
			p.open(p.founder(id))
			p.await("ready", p.ready)
			require.NoError(t, publishers.Wait())
		}
		require.NoError(t, work.Wait())
		cancel()
		c.Hangup()
		p.closeAll()
	})
}
