package mux

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-yamux/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

// wire is one end of an in-memory connection that counts writes and can be slow.
type wire struct {
	net.Conn
	writes  atomic.Int64
	perByte atomic.Int64 // nanoseconds
}

func (w *wire) Write(b []byte) (int, error) {
	w.writes.Add(1)
	time.Sleep(time.Duration(w.perByte.Load() * int64(len(b))))
	return w.Conn.Write(b)
}

type pair struct {
	*testing.T
	client, server *Session
	up             *wire // the client's end
}

func closeAtEnd(t *testing.T, s *Session) *Session {
	t.Cleanup(func() {
		s.Abort()
		s.Wait()
	})
	return s
}

// simulate runs a test with a client, and a server that has the given configuration.
func simulate(t *testing.T, cfg Config, test func(pair)) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		p := pair{T: t, up: &wire{Conn: near}}
		p.client, p.server = closeAtEnd(t, Client(p.up, Config{MaxStreams: cfg.MaxStreams})), closeAtEnd(t, Server(far, cfg))
		synctest.Wait()
		test(p)
	})
}

// stream opens a stream and returns both of its ends.
func (p pair) stream() (opened, accepted *Stream) {
	p.Helper()
	opened, err := p.client.Open(p.Context())
	require.NoError(p, err)
	require.True(p, opened.TryWrite([]byte{1}))
	accepted, err = p.server.Accept(p.Context())
	require.NoError(p, err)
	_, err = io.ReadFull(accepted, make([]byte, 1))
	require.NoError(p, err)
	synctest.Wait()
	return opened, accepted
}

func TestLastWordsPrecedeTheReset(t *testing.T) {
	simulate(t, Config{}, func(p pair) {
		opened, accepted := p.stream()
		accepted.StopReading(protocol.CodeNotLeader)
		_, err := accepted.Write([]byte("why"))
		require.NoError(p, err)
		require.NoError(p, accepted.Close())
		<-opened.Context().Done()
		_, err = opened.Write([]byte("more"))
		require.Equal(p, &ResetError{protocol.CodeNotLeader}, err)
		got, err := io.ReadAll(opened)
		require.NoError(p, err)
		require.Equal(p, "why", string(got))
	})
}

func TestResetEndsTheContextOfAnIdleStream(t *testing.T) {
	simulate(t, Config{}, func(p pair) {
		opened, accepted := p.stream()
		require.NoError(p, opened.Close())
		synctest.Wait()
		require.NoError(p, accepted.Context().Err(), "a half-close is no reset")
		opened.Reset(0)
		<-accepted.Context().Done()
		require.NoError(p, p.server.Context().Err())
	})
}

func TestCloseCarriesCodeAndReason(t *testing.T) {
	simulate(t, Config{}, func(p pair) {
		opened, _ := p.stream()
		p.server.Close(protocol.CodeUnauthorized, "revoked")
		_, err := opened.Read(make([]byte, 1))
		require.Equal(p, &CloseError{Code: protocol.CodeUnauthorized, Reason: "revoked", Remote: true}, err)
	})
}

func TestALostConnectionIsNoEndOfStream(t *testing.T) {
	simulate(t, Config{}, func(p pair) {
		opened, _ := p.stream()
		p.server.Abort()
		_, err := opened.Read(make([]byte, 1))
		require.ErrorIs(p, err, ErrLost)
		require.NotErrorIs(p, err, io.EOF)
	})
}

func TestAStreamCountsUntilItIsReleased(t *testing.T) {
	simulate(t, Config{MaxStreams: 2}, func(p pair) {
		p.stream()
		for range 5 {
			opened, accepted := p.stream()
			opened.Reset(0)
			ctx, cancel := context.WithTimeout(p.Context(), time.Second)
			_, err := p.client.Open(ctx)
			cancel()
			require.ErrorIs(p, err, context.DeadlineExceeded)
			accepted.Release()
			accepted.Release()
			synctest.Wait()
		}
	})
}

func TestStreamsAreAcceptedInOrderBeyondTheBacklog(t *testing.T) {
	const streams = 2 * acceptBacklog
	simulate(t, Config{MaxStreams: streams}, func(p pair) {
		go func() {
			for i := range streams {
				s, err := p.client.Open(p.Context())
				if !assert.NoError(p, err) {
					return
				}
				_, _ = s.Write([]byte{byte(i)})
			}
		}()
		time.Sleep(time.Second)
		for i := range streams {
			s, err := p.server.Accept(p.Context())
			require.NoError(p, err)
			var b [1]byte
			_, err = s.Read(b[:])
			require.NoError(p, err)
			require.Equal(p, byte(i), b[0])
		}
	})
}

func TestAnUnreadStreamBlocksOnlyItsWriter(t *testing.T) {
	simulate(t, Config{}, func(p pair) {
		opened, accepted := p.stream()
		require.NoError(p, opened.SetWriteDeadline(time.Now().Add(time.Second)))
		n, err := opened.Write(make([]byte, 2*InitialWindow))
		require.ErrorIs(p, err, os.ErrDeadlineExceeded)
		require.Equal(p, InitialWindow-1, n)
		require.False(p, opened.TryWrite([]byte{1}))
		p.stream()
		_, err = io.ReadFull(accepted, make([]byte, n))
		require.NoError(p, err)
		synctest.Wait()
		require.True(p, opened.TryWrite([]byte{1}))
	})
}

func TestUnreadDataIsBounded(t *testing.T) {
	simulate(t, Config{MaxStreams: 8, MaxUnread: InitialWindow}, func(p pair) {
		var opened, accepted [4]*Stream
		for i := range opened {
			opened[i], accepted[i] = p.stream()
		}
		const size = InitialWindow / 2
		for _, s := range opened {
			go func() { _, _ = s.Write(make([]byte, size)) }()
		}
		time.Sleep(time.Second)
		heard := p.client.Received()
		time.Sleep(time.Second)
		require.Greater(p, p.client.Received(), heard, "the server shows that it is alive")
		p.server.mu.Lock()
		unread := p.server.unread
		p.server.mu.Unlock()
		require.LessOrEqual(p, unread, InitialWindow+maxFrame+frameOverhead)

		p.server.SetLimit(InitialWindow, func() int { return InitialWindow })
		for _, s := range accepted {
			_, err := io.ReadFull(s, make([]byte, size))
			require.NoError(p, err)
		}
		synctest.Wait()
		require.Zero(p, p.server.unread)
	})
}

func TestAPreferredStreamPassesBulkData(t *testing.T) {
	simulate(t, Config{MaxStreams: 64}, func(p pair) {
		ping, pinged := p.stream()
		ping.Prefer()
		var opened, accepted [16]*Stream
		for i := range opened {
			opened[i], accepted[i] = p.stream()
		}
		p.up.perByte.Store(int64(time.Second / (128 << 10)))
		var got [len(opened)]atomic.Int64
		for i := range opened {
			go func() { _, _ = opened[i].Write(make([]byte, 1<<20)) }()
			go func() {
				for b, err := make([]byte, maxFrame), error(nil); err == nil; {
					var n int
					n, err = accepted[i].Read(b)
					got[i].Add(int64(n))
				}
			}()
		}
		time.Sleep(5 * time.Second)
		began := time.Now()
		require.True(p, ping.TryWrite([]byte{1}))
		_, err := pinged.Read(make([]byte, 1))
		require.NoError(p, err)
		require.Less(p, time.Since(began), 300*time.Millisecond)
		for i := range got {
			require.Positive(p, got[i].Load(), "stream %d has had a turn", i)
		}
	})
}

// A broker gives up a stream on which nothing has moved for ten seconds.
func TestEveryStreamMovesOnASlowLink(t *testing.T) {
	simulate(t, Config{MaxStreams: 256}, func(p pair) {
		var opened [128]*Stream
		for i := range opened {
			opened[i], _ = p.stream()
		}
		p.up.perByte.Store(int64(time.Second / (128 << 10)))
		var wg sync.WaitGroup
		for i, s := range opened {
			wg.Go(func() {
				for range 3 {
					_ = s.SetWriteDeadline(time.Now().Add(3 * time.Second))
					n, _ := s.Write(make([]byte, maxFrame))
					assert.Positive(p, n, "stream %d", i)
				}
			})
		}
		wg.Wait()
	})
}

func TestASmallFrameIsOneWrite(t *testing.T) {
	simulate(t, Config{}, func(p pair) {
		before := p.up.writes.Load()
		p.stream()
		require.Equal(p, before+1, p.up.writes.Load(), "the opening goes with the first data")
	})
}

func TestTheServerAcknowledgesData(t *testing.T) {
	simulate(t, Config{MaxStreams: 2}, func(p pair) {
		opened, _ := p.stream()
		time.Sleep(time.Second)
		require.True(p, opened.TryWrite([]byte{1}))
		time.Sleep(AckDelay / 2)
		require.Equal(p, AckDelay/2, p.client.Unanswered())
		time.Sleep(AckDelay)
		require.Zero(p, p.client.Unanswered())
		heard := p.client.Received()
		time.Sleep(10 * time.Second)
		require.Equal(p, heard, p.client.Received(), "an idle session is silent")
		<-p.server.Context().Done()
	})
}

func TestNoCallWaitsForAHungPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, _ := net.Pipe()
		s, began := closeAtEnd(t, Client(near, Config{})), time.Now()
		for range 200 {
			st, err := s.Open(t.Context())
			require.NoError(t, err)
			st.TryWrite(make([]byte, 1024))
			st.Reset(0)
		}
		s.Close(protocol.CodeClosing, "")
		require.Zero(t, time.Since(began))
	})
}

func plainConfig() *yamux.Config {
	cfg := yamux.DefaultConfig()
	cfg.LogOutput = io.Discard
	return cfg
}

// Released brokers relay with plain yamux, and clients in other languages may use it.
func TestPlainYamuxClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		server := closeAtEnd(t, Server(far, Config{MaxStreams: 1}))
		go echo(server)
		plain, err := yamux.Client(near, plainConfig(), nil)
		require.NoError(t, err)
		defer func() { require.NoError(t, plain.Close()) }()
		s, err := plain.OpenStream(t.Context())
		require.NoError(t, err)
		excess, err := plain.OpenStream(t.Context())
		require.NoError(t, err)
		_, err = excess.Read(make([]byte, 1))
		require.Equal(t, &yamux.StreamError{Remote: true, ErrorCode: uint32(protocol.CodeOverloaded)}, err)
		checkEcho(t, s, s.CloseWrite, 1<<20)
	})
}

// js-libp2p ends a session over any other frame on stream 0.
func TestStreamZeroCarriesOnlyPingsAndGoAways(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		server := closeAtEnd(t, Server(far, Config{MaxStreams: 1}))
		go func() {
			_, _ = near.Write(appendHeader(nil, typeWindowUpdate, flagSYN, 1, 0))
			time.Sleep(2 * AckDelay)
			if s, err := server.Accept(t.Context()); assert.NoError(t, err) {
				s.Release()
			}
			server.Close(protocol.CodeClosing, "the reason")
		}()
		sent, err := io.ReadAll(near)
		require.NoError(t, err)
		require.Contains(t, string(sent), "the reason")
		for len(sent) > 0 {
			h := parseHeader(sent)
			require.Equal(t, h.typ != typeData && h.typ != typeWindowUpdate, h.id == 0, "%+v", h)
			sent = sent[headerSize+h.dataSize():]
		}
	})
}

func TestPlainYamuxServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		plain, err := yamux.Server(far, plainConfig(), nil)
		require.NoError(t, err)
		defer func() { require.NoError(t, plain.Close()) }()
		go func() {
			if s, err := plain.AcceptStream(); err == nil {
				_, _ = io.Copy(s, s)
				_ = s.Close()
			}
		}()
		s, err := closeAtEnd(t, Client(near, Config{})).Open(t.Context())
		require.NoError(t, err)
		checkEcho(t, s, s.Close, 1<<20)
	})
}

func TestBadFramesEndTheSession(t *testing.T) {
	syn := appendHeader(nil, typeWindowUpdate, flagSYN, 1, 0)
	for name, input := range map[string][]byte{
		"another protocol": []byte("GET / HTTP/1.1\r\n\r\n"),
		"even stream":      appendHeader(nil, typeWindowUpdate, flagSYN, 2, 0),
		"duplicate stream": bytes.Repeat(syn, 2),
		"beyond window":    appendHeader(bytes.Clone(syn), typeData, 0, 1, InitialWindow+1),
		"window overflow":  appendHeader(bytes.Clone(syn), typeWindowUpdate, 0, 1, 1<<32-1),
		"long reason":      appendHeader(nil, typeData, 0, sessionStream, 1<<30),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				s := closeAtEnd(t, Server(far, Config{MaxStreams: 4}))
				_, _ = near.Write(input)
				synctest.Wait()
				require.ErrorIs(t, context.Cause(s.Context()), ErrLost)
			})
		})
	}
}

// Only a socket of the kernel takes a part of a write.
func TestManyStreamsOverTCP(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	near, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	require.NoError(t, err)
	far, err := l.Accept()
	require.NoError(t, err)
	client := closeAtEnd(t, Client(near, Config{MaxStreams: 1}))
	go echo(closeAtEnd(t, Server(far, Config{MaxStreams: 8})))
	var wg sync.WaitGroup
	for i := range 32 {
		wg.Go(func() {
			if s, err := client.Open(t.Context()); assert.NoError(t, err) {
				checkEcho(t, s, s.Close, i*i*331)
			}
		})
	}
	wg.Wait()
}

func echo(server *Session) {
	for {
		s, err := server.Accept(context.Background())
		if err != nil {
			return
		}
		go func() {
			defer s.Release()
			_, _ = io.Copy(s, s)
			_ = s.Close()
		}()
	}
}

func checkEcho(t *testing.T, s io.ReadWriter, closeWrite func() error, size int) {
	t.Helper()
	sent := make([]byte, size)
	_, _ = rand.Read(sent)
	go func() {
		_, _ = s.Write(sent)
		_ = closeWrite()
	}()
	got, err := io.ReadAll(s)
	assert.NoError(t, err)
	assert.True(t, bytes.Equal(sent, got), "sent %d bytes, got %d", len(sent), len(got))
}

// A reader that is fast in relation to the round trip would make yamux grow its window, which loses credit.
func TestAFastReaderNeverRunsOutOfWindow(t *testing.T) {
	const window = 3 * InitialWindow
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		up := &wire{Conn: near}
		up.perByte.Store(int64(time.Millisecond))
		p := pair{T: t, client: closeAtEnd(t, Client(up, Config{Window: window})), server: closeAtEnd(t, Server(far, Config{}))}
		opened, accepted := p.stream()
		go func() { _, _ = accepted.Write(make([]byte, 32*window)) }()
		require.NoError(t, opened.SetReadDeadline(time.Now().Add(10*time.Second)))
		_, err := io.CopyN(io.Discard, opened, 32*window)
		require.NoError(t, err)
	})
}

func TestLaterStreamsGetTheNewWindow(t *testing.T) {
	simulate(t, Config{}, func(p pair) {
		for _, window := range []int{InitialWindow, 4 * InitialWindow} {
			p.server.SetWindow(window)
			opened, accepted := p.stream()
			require.NoError(p, opened.SetWriteDeadline(time.Now().Add(time.Second)))
			n, err := opened.Write(make([]byte, 2*window))
			require.ErrorIs(p, err, os.ErrDeadlineExceeded)
			require.InDelta(p, window, n, 1)

			go io.Copy(io.Discard, accepted)
			require.NoError(p, opened.SetWriteDeadline(time.Now().Add(time.Second)))
			_, err = opened.Write(make([]byte, 8*window))
			require.NoError(p, err)
		}
	})
}

func TestConcurrentSyncsFitThePingBacklogOfPlainYamux(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		cfg := plainConfig()
		cfg.PingBacklog = 1
		plain, err := yamux.Server(far, cfg, nil)
		require.NoError(t, err)
		defer func() { require.NoError(t, plain.Close()) }()
		client, began := closeAtEnd(t, Client(near, Config{})), time.Now()
		var syncs sync.WaitGroup
		for range 200 {
			syncs.Go(func() { client.Sync(t.Context(), time.Second) })
		}
		syncs.Wait()
		require.Zero(t, time.Since(began))
	})
}

func TestAStreamOfAnEndedSessionDoesNotEndCleanly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		p := pair{T: t, client: closeAtEnd(t, Client(near, Config{})), server: closeAtEnd(t, Server(far, Config{}))}
		opened, accepted := p.stream()
		p.server.cancel(ErrLost) // The socket stays open for a moment after the end.
		require.Error(t, accepted.Close())
		accepted.Release()
		synctest.Wait()
		p.server.Abort()
		_, err := io.ReadAll(opened)
		require.ErrorIs(t, err, ErrLost)
	})
}
