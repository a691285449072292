package native

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/peer/relay"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// closeGrace is how long an ending connection has for its streams' last words.
	closeGrace = time.Second
	// hangUpGrace is how long the peer then has to read them and to hang up itself. The side that
	// receives the last data should be the one that closes: closing discards what is unread.
	hangUpGrace = 100 * time.Millisecond
	// refusedGrace is the same for a client that was refused at its hello.
	refusedGrace = 500 * time.Millisecond
	// openBytes bounds the opening frames of a connection that are being read; more wait.
	openBytes = 1 << 20
)

// conn is one client connection.
type conn struct {
	heartbeat

	srv       *Server
	tc        transport.Conn
	listener  backend.Listener
	client    string                  // from its hello, for logs
	principal *backend.Principal      // nil until the client has authenticated
	window    int                     // replaces the default window of a stream unless it is 0
	features  []string                // that both sides speak, from its hello
	relayed   bool                    // another broker relays its streams, and watches it
	away      *relay.Client           // by which its streams go to other brokers; nil: they do not
	opens     *budget.Budget          // of opening frames being read
	inFlight  *budget.Budget          // of publishes
	unread    atomic.Int64            // see holdBack
	requests  chan struct{}           // holds one element per request until its response is taken
	control   atomic.Pointer[control] // nil until the hello was accepted, and of a relayed client
	graceful  atomic.Bool             // streams have something to say before the end
	standby   atomic.Bool             // see wire.Hello.Standby
	wg        sync.WaitGroup

	ctx    context.Context // ends when the connection is to end, with the *protocol.Error to tell as cause
	cancel context.CancelCauseFunc
}

func newConn(s *Server, tc transport.Conn) *conn {
	c := &conn{
		srv: s, tc: tc,
		opens:    budget.New(openBytes),
		inFlight: budget.New(s.cfg.Limits.InFlightBytes),
		requests: make(chan struct{}, s.cfg.Limits.MaxRequests),
	}
	_, c.relayed = tc.(*relay.Conn)
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	return c
}

func (c *conn) hub() *metadataHub { return c.srv.hubs[c.listener.Name] }

// serve runs the connection until its end.
func (c *conn) serve() {
	unlink := context.AfterFunc(c.tc.Context(), func() { c.stop(errGone) })
	defer unlink()
	if c.hello() {
		c.srv.addLive(c)
		c.run()
		c.srv.removeLive(c)
	}
	c.stop(errGone)
	c.finish()
	c.srv.notices.remove(c)
	if c.principal != nil {
		c.principal.Close()
	}
}

// errGone is the cause of the end when the peer or the network ended it.
var errGone = &protocol.Error{Code: protocol.CodeClosing, Message: "the connection is gone"}

// stop begins the end of the connection. Only the first cause counts. It does not block.
func (c *conn) stop(why *protocol.Error) { c.cancel(why) }

// Disconnect is like stop, but keeps the connection until its streams have reported the reason or closeGrace has
// passed.
func (c *conn) Disconnect(why *protocol.Error) {
	c.graceful.Store(true)
	c.stop(why)
}

// RemoteAddr implements [backend.Conn].
func (c *conn) RemoteAddr() net.Addr { return c.tc.RemoteAddr() }

// RightsChanged implements [backend.Conn].
func (c *conn) RightsChanged() {
	if ctl := c.control.Load(); ctl != nil {
		c.hub().resync(ctl)
	}
}

// why returns what ended the connection.
func (c *conn) why() *protocol.Error {
	if pe, ok := errors.AsType[*protocol.Error](context.Cause(c.ctx)); ok {
		return pe
	}
	return errGone
}

// hello admits the client or says why not.
func (c *conn) hello() bool {
	defer c.recoverPanic("hello")
	ctx, cancel := context.WithTimeout(c.ctx, c.srv.cfg.Limits.HelloTimeout)
	defer cancel()
	by := time.Now().Add(c.srv.cfg.Limits.HelloTimeout)
	ts, err := c.tc.AcceptStream(ctx)
	if err != nil {
		c.stop(protocol.Errorf(protocol.CodeTimeout, "no hello within %v", c.srv.cfg.Limits.HelloTimeout))
		return false
	}
	st := c.wrap(ts)
	stopCut := context.AfterFunc(c.ctx, st.cutReading)
	refused := c.admit(st, by)
	if refused == nil {
		return true
	}
	stopCut()
	c.srv.metrics.refused(refused.Code)
	c.srv.cfg.Log.Info("client refused", "remote", c.tc.RemoteAddr(), "client", c.client, "err", refused)
	st.fail(refused)
	select {
	case <-c.tc.Context().Done():
	case <-time.After(refusedGrace):
	case <-c.srv.closed:
	}
	c.stop(refused)
	return false
}

// run serves streams until the connection is to end.
func (c *conn) run() {
	c.srv.cfg.Log.Debug("client connected", "remote", c.tc.RemoteAddr(), "client", c.client)
	if ctl := c.control.Load(); ctl != nil {
		c.spawn("control-read", ctl.read)
	}
	for {
		ts, err := c.tc.AcceptStream(c.ctx)
		if err != nil {
			return
		}
		st := c.wrap(ts)
		c.spawn("stream", func() { c.serveStream(st) })
	}
}

// finish ends the connection after its streams' last words.
func (c *conn) finish() {
	if ctl := c.control.Load(); ctl != nil {
		ctl.end()
	}
	quiet := make(chan struct{})
	go func() { // ends with the streams, which hangUp ends at the latest
		c.wg.Wait()
		close(quiet)
	}()
	why := c.why()
	if c.graceful.Load() {
		waitAtMost(quiet, closeGrace)
		waitAtMost(c.tc.Context().Done(), hangUpGrace)
	}
	c.hangUp(why)
	<-quiet
	if c.away != nil {
		c.away.Close()
	}
	c.srv.cfg.Log.Debug("client disconnected", "remote", c.tc.RemoteAddr(), "client", c.client, "cause", why)
}

func waitAtMost(done <-chan struct{}, most time.Duration) {
	select {
	case <-done:
	case <-time.After(most):
	}
}

func (c *conn) hangUp(why *protocol.Error) {
	_ = c.tc.Close(why.Code, backend.Truncate(why.Message, maxAckMessage)) // nothing can be done about a connection that is gone
}

func (c *conn) wrap(ts transport.Stream) *stream {
	st := &stream{Stream: ts, writeTimeout: c.srv.cfg.Limits.WriteTimeout, metrics: c.srv.metrics}
	if c.relayed { // the other broker sees each byte that the client takes; here nothing moves until that is half a window
		st.writeTimeout = 0
	}
	return st
}

// spawn runs f in a goroutine of the connection.
func (c *conn) spawn(what string, f func()) {
	c.wg.Go(func() {
		defer c.recoverPanic(what)
		f()
	})
}

// recoverPanic turns a panic into the end of this connection.
func (c *conn) recoverPanic(what string) {
	p := recover()
	if p == nil {
		return
	}
	c.srv.metrics.panics.Inc()
	c.srv.cfg.Log.Error("panic while serving a client", "in", what, "remote", c.tc.RemoteAddr(),
		"client", c.client, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	c.stop(protocol.Errorf(protocol.CodeInternal, "the broker failed on this connection"))
}

// serveStream serves one stream other than the control stream.
func (c *conn) serveStream(st *stream) {
	defer st.Release()
	defer context.AfterFunc(c.ctx, st.cutReading)()
	failpoint.Hit("afterAcceptStream")
	kind, body, err := c.opening(st, time.Now().Add(c.srv.cfg.Limits.OpenTimeout))
	if err == nil {
		c.heard.Store(true)
		err = c.dispatch(st, kind, body)
	}
	c.endStream(st, err)
}

// opening reads the first frame of a stream and not one byte more.
func (c *conn) opening(st *stream, by time.Time) (protocol.Kind, []byte, error) {
	st.readBy(by)
	defer st.readBy(time.Time{})
	h, err := st.header()
	if err != nil {
		return 0, nil, err
	}
	switch h.Kind {
	case protocol.KindHello, protocol.KindProduceOpen, protocol.KindConsumeOpen, protocol.KindJoin,
		protocol.KindWorkOpen, protocol.KindKeyOpen, protocol.KindRequest, protocol.KindForward:
	case protocol.KindLargeRequest: // its handler reads the body, which counts against the budget of batches
		st.unread = append(st.head[:], st.unread...)
		return h.Kind, nil, nil
	default:
		return 0, nil, protocol.Errorf(protocol.CodeUnexpectedFrame, "a stream cannot begin with a %s frame", h.Kind)
	}
	ctx, cancel := context.WithDeadline(c.ctx, by)
	defer cancel()
	if err := c.opens.Acquire(ctx, h.Length, nil); err != nil {
		return 0, nil, protocol.Errorf(protocol.CodeOverloaded,
			"too many streams of this connection wait for their first frame")
	}
	defer c.opens.Release(h.Length)
	body := make([]byte, h.Length)
	_, err = st.readFull(body, c.srv.cfg.Limits.OpenTimeout)
	return h.Kind, body, err
}

// endStream tells the peer err, if it is one to be told and the stream has not told it itself.
func (c *conn) endStream(st *stream, err error) {
	if err == nil {
		return
	}
	pe := readError(err)
	if pe == nil {
		st.Reset(protocol.CodeClosing)
		st.StopReading(protocol.CodeClosing)
		return
	}
	if c.ctx.Err() != nil {
		pe = c.why()
	}
	c.srv.metrics.refused(pe.Code)
	st.fail(pe)
}

// dispatch serves the stream that began with this frame. The error is for endStream.
func (c *conn) dispatch(st *stream, kind protocol.Kind, body []byte) error {
	c.promoteStandby(kind)
	if isLasting(kind) {
		release, err := c.chargeStream(st, kind)
		if err != nil {
			return err
		}
		defer release()
	}
	switch kind {
	case protocol.KindProduceOpen:
		defer c.trackStream("produce")()
		return c.produce(st, body)
	case protocol.KindConsumeOpen:
		defer c.trackStream("consume")()
		defer c.trackConsumer()()
		return c.consume(st, body)
	case protocol.KindJoin:
		defer c.trackStream("join")()
		defer c.trackConsumer()()
		return c.join(st, body)
	case protocol.KindWorkOpen:
		defer c.trackStream("work")()
		defer c.trackConsumer()()
		return c.work(st, body)
	case protocol.KindKeyOpen:
		defer c.trackStream("keys")()
		return c.keys(st, body)
	case protocol.KindRequest:
		defer c.trackStream("request")()
		c.flushControl()
		return c.request(st, body)
	case protocol.KindLargeRequest:
		defer c.trackStream("request")()
		c.noticeTarget(c.srv.cfg.Self).published()
		return c.largeRequest(st)
	case protocol.KindForward:
		defer c.trackStream("request")()
		c.flushControl()
		return c.forward(st, body)
	default:
		return protocol.Errorf(protocol.CodeUnexpectedFrame, "a stream cannot begin with a %s frame", kind)
	}
}

// isLasting reports whether a kind of stream stays open while it is idle, unlike a request.
func isLasting(kind protocol.Kind) bool {
	switch kind {
	case protocol.KindProduceOpen, protocol.KindConsumeOpen, protocol.KindJoin, protocol.KindWorkOpen, protocol.KindKeyOpen:
		return true
	}
	return false
}

// promoteStandby keeps a standby connection from giving way once it has a stream that cannot move unnoticed.
func (c *conn) promoteStandby(kind protocol.Kind) {
	if !isLasting(kind) || kind == protocol.KindProduceOpen {
		return
	}
	if c.standby.Swap(false) {
		transport.LeaseOf(c.tc).SetOptional(false)
	}
}

// openContext returns a context for the work before a stream is answered. It also ends when the client abandons the
// stream: such a client may slow its pings, and would be declared dead while the stream still counted as a consumer.
func (c *conn) openContext(st *stream, most time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(c.ctx, most)
	unlink := context.AfterFunc(st.Context(), cancel)
	return ctx, func() { unlink(); cancel() }
}

func (c *conn) trackStream(kind string) func() {
	g := c.srv.metrics.streams.WithLabelValues(kind)
	g.Inc()
	return g.Dec
}
