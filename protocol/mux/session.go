package mux

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

const (
	// AckDelay is the longest time for which a server with Config.MaxStreams receives data without sending anything. The
	// acknowledgements of TCP cannot show that a broker is alive, because the kernel also sends them for a hung process.
	AckDelay = 50 * time.Millisecond
	// InitialWindow is the window with which yamux starts every stream.
	InitialWindow = 256 << 10

	// acceptBacklog bounds the streams that were opened and not yet accepted.
	acceptBacklog = 256
	// maxFrame includes the header. It is four full TLS records.
	maxFrame = 64 << 10
	// maxUnsent bounds what waits for the socket. Preferred streams may use half of it, and the rest is for frames
	// without data, which never wait.
	maxUnsent = 1 << 20
	// maxReason bounds the reason of a close.
	maxReason = 1024
)

// Config configures a session. Zero fields take the default.
type Config struct {
	// Window is how many bytes may be unread on one stream; the default and minimum is InitialWindow.
	Window int
	// MaxStreams makes a server grant so many streams at a time, and acknowledge data (see AckDelay). A client with any
	// positive value waits for such grants. By default, streams are not limited.
	MaxStreams int
	// MaxUnread is how many bytes may be unread on all streams together; by default, there is no limit.
	MaxUnread int
	// Timeout ends a session whose peer sends nothing, or takes nothing, for about so long; the default is one minute.
	Timeout time.Duration
	// KeepAlive is the longest silence after which the peer is pinged; by default, it is not.
	KeepAlive time.Duration
	// Linger is how long the socket stays open after Close, so that the peer can read the reason; the default is 10 ms.
	Linger time.Duration
}

// Session is one end of a connection. Only the client opens streams.
type Session struct {
	cfg       Config
	server    bool
	socket    *Socket
	out       sender
	ctx       context.Context
	cancel    context.CancelCauseFunc
	ended     atomic.Bool
	closed    chan struct{} // closed when the socket is closed and all goroutines have ended
	readEnded chan struct{} // closed when receive has returned
	ack       *time.Timer   // nil unless this side acknowledges data

	queued  atomic.Int64  // stream data that is reserved and has not reached the sender
	turn    chan struct{} // held by the writer that is next to get room
	room    chan struct{} // signals that less data waits for the socket
	opening chan struct{} // held by the caller of Open or Accept that is next
	changed chan struct{} // signals to that caller that it may be able to go on
	resume  chan struct{} // signals to the reader of the socket that it may be able to go on

	mu       sync.Mutex         // guards the following, and the state of all streams
	streams  map[uint32]*Stream // those that may still receive frames
	nextID   uint32
	credit   int       // how many more streams the client may open
	released int       // streams that the server has released, but not granted again
	unacked  int       // streams that the client has opened, and the server has not accepted
	backlog  []*Stream // the same on the server
	unread   int       // the memory of all frames that streams hold
	limit    int       // of unread
	window   int       // of the streams that are opened next
	grow     func() int
	idle     *time.Timer
	pings    pings
}

// Client starts the client's end of a session on conn, which should be TLS over a [Socket].
func Client(conn net.Conn, cfg Config) *Session { return start(conn, cfg, false) }

// Server starts the server's end of a session on conn, which should be TLS over a [Socket].
func Server(conn net.Conn, cfg Config) *Session { return start(conn, cfg, true) }

func start(conn net.Conn, cfg Config, server bool) *Session {
	cfg.Window = max(cfg.Window, InitialWindow)
	cfg.Timeout = cmp.Or(cfg.Timeout, time.Minute)
	cfg.Linger = cmp.Or(cfg.Linger, 10*time.Millisecond)
	s := &Session{
		cfg: cfg, server: server, window: cfg.Window, readEnded: make(chan struct{}), closed: make(chan struct{}),
		turn: make(chan struct{}, 1), room: make(chan struct{}, 1), opening: make(chan struct{}, 1),
		changed: make(chan struct{}, 1), resume: make(chan struct{}, 1),
		streams: make(map[uint32]*Stream), nextID: 1, credit: math.MaxInt, limit: cmp.Or(cfg.MaxUnread, math.MaxInt),
	}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	if secure, ok := conn.(*tls.Conn); ok {
		s.socket, _ = secure.NetConn().(*Socket)
	}
	if s.socket == nil {
		s.socket = NewSocket(conn)
		conn = s.socket
	}
	if !server {
		discardOnClose(s.socket.Conn)
	}
	s.out.s, s.out.conn = s, conn
	if cfg.MaxStreams > 0 {
		s.credit = 1 // the first stream needs no grant, which saves a round trip
		if server {
			s.credit = cfg.MaxStreams
			s.ack = time.AfterFunc(cfg.Timeout, s.acknowledge)
			s.out.open(appendHeader(nil, typeWindowUpdate, 0, sessionStream, uint32(cfg.MaxStreams-1)))
		}
	}
	s.socket.mu.Lock()
	s.socket.session = s
	s.socket.mu.Unlock()
	s.watchIdle(s.Received())
	if cfg.KeepAlive > 0 {
		s.keepAlive(s.Received(), 0)
	}
	s.pings.firstSent = time.Now()
	s.ping()
	go s.receive(conn)
	return s
}

// watchIdle ends the session unless it receives something within the timeout.
func (s *Session) watchIdle(before uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended.Load() {
		return
	}
	s.idle = time.AfterFunc(s.cfg.Timeout, func() {
		if now := s.Received(); now != before {
			s.watchIdle(now)
			return
		}
		s.end(lost(errIdle))
	})
}

// acknowledge grants no streams, which shows only that this side is alive.
func (s *Session) acknowledge() {
	if s.server && s.cfg.MaxStreams > 0 {
		s.out.send(appendHeader(nil, typeWindowUpdate, 0, sessionStream, 0))
	}
}

// Open opens a stream, which the server sees with its first data. Open waits while the server grants no stream.
func (s *Session) Open(ctx context.Context) (*Stream, error) {
	var st *Stream
	var syn []byte
	err := s.whenReady(ctx, func() bool {
		if s.credit == 0 || s.unacked >= acceptBacklog {
			return false
		}
		st = s.newStream(s.nextID)
		st.unacked = true
		syn = appendHeader(nil, typeWindowUpdate, flagSYN, st.id, uint32(st.refill(0)))
		s.nextID += 2
		s.credit--
		s.unacked++
		return true
	})
	if err != nil {
		return nil, err
	}
	defer func() { <-s.opening }()
	s.out.open(syn)
	return st, nil
}

// Accept returns the next stream that the client has opened. The caller must release it.
func (s *Session) Accept(ctx context.Context) (*Stream, error) {
	var st *Stream
	var ack []byte
	err := s.whenReady(ctx, func() bool {
		if len(s.backlog) == 0 {
			return false
		}
		st, s.backlog[0] = s.backlog[0], nil
		s.backlog = s.backlog[1:]
		if s.streams[st.id] == st { // otherwise the client has reset it
			ack = appendHeader(nil, typeWindowUpdate, flagACK, st.id, uint32(st.refill(0)))
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	defer func() { <-s.opening }()
	if ack != nil {
		s.out.send(ack)
	}
	signal(s.resume)
	return st, nil
}

// whenReady waits until take, which is called with mu held, succeeds. The caller then holds opening, so that its frame
// leaves in the order of the streams.
func (s *Session) whenReady(ctx context.Context, take func() bool) error {
	select {
	case s.opening <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	for s.ctx.Err() == nil {
		s.mu.Lock()
		ok := take()
		s.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-s.changed:
		case <-s.ctx.Done():
		case <-ctx.Done():
			<-s.opening
			return ctx.Err()
		}
	}
	<-s.opening
	return context.Cause(s.ctx)
}

// grant returns the frame that grants released streams again, once the client has fewer left than that. It is called
// with mu held.
func (s *Session) grant() []byte {
	if s.cfg.MaxStreams == 0 || s.released == 0 || s.released < s.credit {
		return nil
	}
	n := s.released
	s.credit, s.released = s.credit+n, 0
	return appendHeader(nil, typeWindowUpdate, 0, sessionStream, uint32(n))
}

// SetLimit replaces Config.MaxUnread. Before that limit stops the session, grow is asked by how much to raise it. It may
// be nil, and must not block or call the session.
func (s *Session) SetLimit(maxUnread int, grow func() int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limit, s.grow = maxUnread, grow
	signal(s.resume)
}

// SetWindow raises a server's Config.Window for the streams that the client opens from now on.
func (s *Session) SetWindow(bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.window = max(s.window, bytes)
}

// Context is done when the session has ended. Its cause wraps [ErrLost].
func (s *Session) Context() context.Context { return s.ctx }

// RemoteAddr returns the peer's address.
func (s *Session) RemoteAddr() net.Addr { return s.socket.RemoteAddr() }

// Received returns a number that grows whenever data arrives, and while this side keeps the peer waiting.
func (s *Session) Received() uint64 { return s.socket.Reads() }

// Unanswered returns for how long nothing has been received although something was sent.
func (s *Session) Unanswered() time.Duration {
	s.socket.mu.Lock()
	defer s.socket.mu.Unlock()
	if s.socket.sentAt.IsZero() {
		return 0
	}
	return time.Since(s.socket.sentAt)
}

// Close ends the session and tells the peer why. Data that is still on its way may be lost. Close does not block.
func (s *Session) Close(code protocol.Code, reason string) {
	if s.ended.Swap(true) {
		return
	}
	text := reason[:min(len(reason), maxReason)]
	b := appendHeader(nil, typeData, 0, sessionStream, uint32(2+len(text)))
	b = append(binary.BigEndian.AppendUint16(b, uint16(code)), text...)
	s.out.send(appendHeader(b, typeGoAway, 0, 0, 0))
	s.cancel(&CloseError{Code: code, Reason: reason})
	go s.shutDown(s.cfg.Linger)
}

// Abort ends the session without a reason. It does not block.
func (s *Session) Abort() { s.end(ErrLost) }

// Wait returns when the session has ended, its socket is closed and its goroutines are ending.
func (s *Session) Wait() { <-s.closed }

// end ends the session without telling the peer.
func (s *Session) end(cause error) {
	if !s.ended.Swap(true) {
		s.cancel(cause)
		go s.shutDown(0)
	}
}

// shutDown waits at most linger for the peer to hang up. Closing a socket with unread data resets the connection, which
// may destroy the reason of the close.
func (s *Session) shutDown(linger time.Duration) {
	defer close(s.closed)
	select {
	case <-s.readEnded:
	case <-time.After(linger):
	}
	_ = s.socket.Close()
	<-s.readEnded
	if draining, _ := s.socket.state(); draining != nil {
		<-draining
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idle.Stop()
	if s.ack != nil {
		s.ack.Stop()
	}
	if s.pings.keepAlive != nil {
		s.pings.keepAlive.Stop()
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
