package relay

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// What a stream between brokers is. Never renumber.
const (
	typeGreeting = 1
	typeOpened   = 2
	typeGoodbye  = 3
	typeNamed    = 4 // a greeting with the client's identity
	typeListed   = 5 // a greeting with several identities that are too long for typeNamed
)

const (
	prefixSize = 1 + 8
	maxAddr    = 255
)

// Client is a client of this broker, some of whose streams are relayed. It costs nothing until the first one.
type Client struct {
	r      *Relay
	hello  wire.Hello
	remote string
	who    func() string

	mu    sync.Mutex
	ended bool                             // guarded by mu
	at    map[protocol.BrokerID]*residence // guarded by mu
}

// residence is a client on another broker, once it was greeted there, or why it was not.
type residence struct {
	greeted chan struct{} // closed once the fields below are set
	link    *link
	err     error

	id      uint64      // on that connection: another one each time, for a goodbye may overtake a greeting
	streams int         // guarded by Client.mu
	idle    *time.Timer // runs while there is none; guarded by Client.mu
}

// Client returns a client with its Hello, whose versions and features must be those in use. It must be closed.
// who returns the client's identity, which other brokers take from this one.
func (r *Relay) Client(hello wire.Hello, remote string, who func() string) *Client {
	return &Client{r: r, hello: hello, remote: remote[:min(len(remote), maxAddr)], who: who}
}

// Open begins a stream on another broker with the frame open, and returns it with the frame that the broker answered. An error says that
// the broker has done nothing, or nothing that lasts. If it is a *protocol.Error the broker said so.
func (c *Client) Open(ctx context.Context, to protocol.BrokerID, open []byte) (*Stream, []byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.r.whileAlive(ctx, to, 0, cancel)
	st, first, err := c.open(ctx, to, open)
	result := "ok"
	var pe *protocol.Error
	switch {
	case errors.As(err, &pe):
		result = "refused"
	case errors.Is(err, ErrUnsupported):
		result = "unsupported"
	case err != nil:
		result = "error"
	}
	c.r.metrics.opened.WithLabelValues(result).Inc()
	return st, first, err
}

func (c *Client) open(ctx context.Context, to protocol.BrokerID, open []byte) (*Stream, []byte, error) {
	at, err := c.reside(ctx, to)
	if err != nil {
		return nil, nil, err
	}
	st, err := c.r.begin(ctx, at.link, typeOpened, at.id, open)
	if err != nil {
		c.left(to, at)
		return nil, nil, err
	}
	c.r.metrics.streams.Inc()
	st.over = func() {
		c.r.metrics.streams.Dec()
		c.left(to, at)
	}
	first, err := answer(ctx, st)
	if err == nil {
		return st, first, nil
	}
	st.Release()
	var pe *protocol.Error
	if !errors.As(err, &pe) && ctx.Err() == nil {
		c.forget(to, at) // the broker may have ended the client there: the next stream greets it again
	}
	return nil, nil, err
}

// whileAlive cancels ctx when a broker was not alive at two looks in a row: no answer will come. dead are those before this one.
func (r *Relay) whileAlive(ctx context.Context, id protocol.BrokerID, dead int, cancel context.CancelFunc) {
	time.AfterFunc(lookEvery, func() {
		switch {
		case ctx.Err() != nil:
		case r.cfg.Alive(id):
			r.whileAlive(ctx, id, 0, cancel)
		case dead == 0:
			r.whileAlive(ctx, id, 1, cancel)
		default:
			cancel()
		}
	})
}

// begin opens a stream between brokers and writes its beginning. The multiplexer knows no deadline for that, and a broker that hangs may
// hold it up until the connection is given up: then only the goroutine here waits.
func (r *Relay) begin(ctx context.Context, l *link, typ byte, id uint64, rest []byte) (*Stream, error) {
	b := make([]byte, 0, prefixSize+len(rest))
	b = append(binary.BigEndian.AppendUint64(append(b, typ), id), rest...)
	begun := make(chan *Stream) // nil if the connection is lost
	go func() {
		st := r.write(l, b)
		select {
		case begun <- st:
		case <-ctx.Done():
			if st != nil {
				st.Release()
			}
		}
	}()
	select {
	case st := <-begun:
		if st == nil {
			return nil, ErrLost
		}
		return st, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// write opens a stream with b, or returns nil.
func (r *Relay) write(l *link, b []byte) *Stream {
	s, err := l.mux.OpenStream(context.Background())
	if err != nil {
		return nil
	}
	st := newStream(r.ctx, s)
	if _, err := st.Write(b); err != nil {
		st.Release()
		return nil
	}
	return st
}

// answer reads the first frame of the other broker. An Error frame comes back as an error.
func answer(ctx context.Context, st *Stream) ([]byte, error) {
	defer context.AfterFunc(ctx, func() { st.Reset(protocol.CodeClosing) })()
	b := make([]byte, frame.HeaderSize)
	if _, err := io.ReadFull(st, b); err != nil {
		return nil, errors.Join(err, ctx.Err())
	}
	h, err := frame.ParseHeader(b)
	if err != nil {
		return nil, fmt.Errorf("relay: %w", err)
	}
	if h.Length > protocol.MaxControlBytes && h.Kind != protocol.KindResponse {
		return nil, fmt.Errorf("relay: a stream began with a %s frame of %d bytes", h.Kind, h.Length)
	}
	b = append(b, make([]byte, h.Length)...)
	if _, err := io.ReadFull(st, b[frame.HeaderSize:]); err != nil {
		return nil, errors.Join(err, ctx.Err())
	}
	if h.Kind != protocol.KindError {
		return b, nil
	}
	var e wire.Error
	if err := e.Decode(b[frame.HeaderSize:]); err != nil {
		return nil, fmt.Errorf("relay: %w", err)
	}
	return nil, e.Err()
}

// reside returns where the client is on a broker, for one more stream, which must be taken back with left.
func (c *Client) reside(ctx context.Context, to protocol.BrokerID) (*residence, error) {
	c.mu.Lock()
	at := c.at[to]
	if at == nil || at.over() {
		at = &residence{greeted: make(chan struct{}), id: c.r.clients.Add(1)}
		if c.ended || !c.r.spawn(func() { c.greet(to, at) }) {
			c.mu.Unlock()
			return nil, context.Canceled
		}
		if c.at == nil {
			c.at = map[protocol.BrokerID]*residence{}
		}
		c.at[to] = at
	}
	at.streams++
	if at.idle != nil {
		at.idle.Stop()
	}
	c.mu.Unlock()
	var err error
	select {
	case <-at.greeted:
		err = at.err
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		c.left(to, at)
		return nil, err
	}
	return at, nil
}

// over reports whether the client must be greeted again.
func (at *residence) over() bool {
	select {
	case <-at.greeted:
		return at.err != nil || at.link.mux.IsClosed()
	default:
		return false
	}
}

// greet makes the client known to a broker.
func (c *Client) greet(to protocol.BrokerID, at *residence) {
	defer close(at.greeted)
	ctx, cancel := context.WithTimeout(c.r.ctx, greetTimeout)
	defer cancel()
	l, err := c.r.join(ctx, to)
	if err != nil {
		at.err = err
		return
	}
	if at.err = c.introduce(ctx, l, at.id); at.err != nil {
		c.r.goodbye(l, at.id)
		return
	}
	at.link = l
}

func (c *Client) introduce(ctx context.Context, l *link, id uint64) error {
	typ, rest := byte(typeGreeting), append([]byte{byte(len(c.remote))}, c.remote...)
	if c.r.cfg.Named() {
		who := c.who()
		if len(who) <= math.MaxUint8 {
			typ, rest = typeNamed, append(append(rest, byte(len(who))), who...)
		} else {
			typ, rest = typeListed, append(binary.BigEndian.AppendUint16(rest, uint16(len(who))), who...)
		}
	}
	st, err := c.r.begin(ctx, l, typ, id, wire.AppendFrame(rest, protocol.KindHello, &c.hello))
	if err != nil {
		return err
	}
	defer st.Release()
	first, err := answer(ctx, st)
	if err != nil {
		return err
	}
	var ok wire.HelloOK
	if err := ok.Decode(first[frame.HeaderSize:]); err != nil {
		return fmt.Errorf("relay: %w", err)
	}
	for _, f := range c.hello.Features {
		if !slices.Contains(ok.Features, f) {
			return fmt.Errorf("%w with feature %q", ErrUnsupported, f)
		}
	}
	return nil
}

// left takes back a reside.
func (c *Client) left(to protocol.BrokerID, at *residence) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at.streams--; at.streams == 0 && !c.ended && c.at[to] == at {
		at.idle = time.AfterFunc(clientIdle, func() { c.leaveIdle(to, at) })
	}
}

func (c *Client) leaveIdle(to protocol.BrokerID, at *residence) {
	c.mu.Lock()
	unused := at.streams == 0 && c.at[to] == at
	if unused {
		delete(c.at, to)
	}
	c.mu.Unlock()
	if unused {
		c.depart(at)
	}
}

// forget makes the next stream greet the client again.
func (c *Client) forget(to protocol.BrokerID, at *residence) {
	c.mu.Lock()
	known := c.at[to] == at
	if known {
		delete(c.at, to)
	}
	c.mu.Unlock()
	if known {
		c.depart(at)
	}
}

// Close ends the client on all other brokers. Its streams must be over.
func (c *Client) Close() {
	c.mu.Lock()
	all := c.at
	c.at, c.ended = nil, true
	c.mu.Unlock()
	for _, at := range all {
		if at.idle != nil {
			at.idle.Stop()
		}
		c.r.spawn(func() { c.depart(at) })
	}
}

// depart ends the client on a broker, once it has no streams there.
func (c *Client) depart(at *residence) {
	<-at.greeted
	if at.err == nil {
		c.r.goodbye(at.link, at.id)
	}
}

// goodbye ends a client on a connection and its use of that.
func (r *Relay) goodbye(l *link, id uint64) {
	if st, err := r.begin(r.ctx, l, typeGoodbye, id, nil); err == nil { // else the connection has ended, and the client with it
		_ = st.Close()
		st.Release()
	}
	r.leave(l)
}
