package native

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/peer/relay"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// lastWords is how long a leader that was replaced may still answer what it had, before the client is sent to the new one.
	lastWords = 20 * time.Millisecond
	// refusalWait is how long the last answer of a leader that has stopped reading may take to reach the client.
	refusalWait = 5 * time.Second
	// relayChunk is what one direction of a relayed stream holds while something passes.
	relayChunk = 32 << 10
)

// errFollow says that a produce stream has lost its leader while that owed it nothing, and has the next batch: it is to be opened on the leader of
// now. Its client is not told, or thousands would open new streams in the middle of the election.
var errFollow = errors.New("the stream follows the leader")

// pipe carries an open stream to and from another broker until it ends. If that is lost, or no longer leads as led says, the client is told
// so, and that what was not answered is unknown. The only error is errFollow.
func (c *conn) pipe(st *stream, up *relay.Stream, first []byte, led wire.Leader) error {
	defer up.Release()
	giveUp := func() { up.Reset(protocol.CodeClosing) }
	defer context.AfterFunc(c.ctx, giveUp)()
	defer context.AfterFunc(st.Context(), giveUp)() // the client reads no more, or all was said
	unfollow := c.srv.cfg.Watcher.After(led, func() { time.AfterFunc(lastWords, giveUp) })
	defer unfollow()
	sent := upstream{publishes: produces(first)}
	if sent.publishes {
		sent.notices = c.noticeTarget(led.Leader)
	}
	ended := make(chan error, 1)
	c.spawn("relay-up", func() {
		err := error(errGone) // after a panic
		defer func() { ended <- err }()
		if err = sent.carry(c, st, up); errors.Is(err, io.EOF) {
			_ = up.Close() // fails only if the stream is over, which the other direction tells
			return
		}
		if sent.unwanted { // A leader that stops reading has said why, and a reset would discard that.
			time.AfterFunc(refusalWait, giveUp)
			return
		}
		giveUp()
	})
	var at frames
	err := st.accept(first)
	if err == nil {
		err = carry(up, &at, func(b []byte) error {
			if !sent.publishes {
				c.principal.Traffic.Delivered.Add(uint64(len(b)))
			}
			return st.write(b)
		})
	}
	if sent.publishes && !errors.Is(err, io.EOF) && st.Context().Err() == nil && sent.park(&at) {
		up.Release()
		unfollow()
		defer context.AfterFunc(st.Context(), st.cutReading)()
		if err = <-ended; errors.Is(err, errFollow) {
			return errFollow
		}
		c.endRelayed(st, err, &at)
		return nil
	}
	c.endRelayed(st, err, &at)
	giveUp()
	st.cutReading()
	<-ended //nolint:errcheck // the client has been told why the stream ends
	return nil
}

// refuseBatch ends a stream that was not let follow its leader by an ack of the batch for which it did. That has reached no partition, and an
// Error frame would leave it unknown. It returns why if there is no batch to answer.
func (c *conn) refuseBatch(st *stream, why *protocol.Error) error {
	var head [frame.HeaderSize + batch.HeaderSize]byte
	if _, err := st.readFull(head[:], c.srv.cfg.Limits.BodyTimeout); err != nil {
		return why
	}
	h, err := batch.ParseHeader(head[frame.HeaderSize:])
	if err != nil {
		return why
	}
	c.srv.metrics.refused(why.Code)
	ack := wire.ProduceAck{BaseSequence: h.BaseSequence, Count: h.Count, Code: why.Code, Message: backend.Truncate(why.Message, maxAckMessage)}
	if st.writeFrame(protocol.KindProduceAck, &ack) == nil {
		st.end(protocol.CodeClosing)
	}
	return nil
}

// produces reports whether the first answer on a stream is that of a produce stream.
func produces(first []byte) bool {
	h, err := frame.ParseHeader(first)
	return err == nil && h.Kind == protocol.KindProduceOpenOK
}

// upstream is the direction of a relayed stream from the client to the leader.
type upstream struct {
	publishes bool
	notices   *noticeTarget // nil unless the stream publishes
	unwanted  bool          // a write to the leader has failed; only the goroutine that carries uses it

	mu     sync.Mutex
	passed frames // guarded by mu, as parked
	parked bool   // nothing more passes
}

// carry copies until the client's stream ends. What comes once it is parked is left to be read again: errFollow.
func (u *upstream) carry(c *conn, st *stream, up *relay.Stream) error {
	var at frames
	return carry(st, &at, func(b []byte) error {
		c.heard.Store(true)
		u.notices.published()
		u.mu.Lock()
		parked := u.parked
		u.passed = at
		u.mu.Unlock()
		if parked {
			st.unread = append(bytes.Clone(b), st.unread...)
			return errFollow
		}
		if u.publishes {
			c.principal.Traffic.Published.Add(uint64(len(b)))
		}
		c.holdBack(len(b))
		defer c.holdBack(-len(b))
		_, err := up.Write(b)
		u.unwanted = err != nil
		return err
	})
}

// park lets nothing more pass if each frame that has passed was answered by one, and reports whether that is so.
func (u *upstream) park(answers *frames) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.parked = u.passed.between() && answers.between() && u.passed.begun == answers.begun
	return u.parked
}

// endRelayed ends a stream towards the client as the leader did, or says that the leader is lost.
func (c *conn) endRelayed(st *stream, err error, at *frames) {
	if errors.Is(err, io.EOF) && at.between() {
		st.end(protocol.CodeClosing)
		return
	}
	lost := protocol.Errorf(protocol.CodeOutcomeUnknown, "the leader of the partition is lost; open the stream again")
	if st.evicted.Load() {
		lost = errIdle
	}
	if c.ctx.Err() != nil {
		lost = c.why()
	}
	c.srv.metrics.refused(lost.Code)
	if at.between() {
		st.fail(lost)
		return
	}
	st.Reset(lost.Code) // an Error frame would be taken for a part of the one that was cut off
	st.StopReading(lost.Code)
}

var chunks = sync.Pool{New: func() any { b := make([]byte, relayChunk); return &b }}

// carry copies from src until its end, and returns what ended it; at follows the frames. It holds a buffer only while a frame passes, for
// there may be thousands of idle streams.
func carry(src io.Reader, at *frames, write func([]byte) error) error {
	var head [frame.HeaderSize]byte
	for {
		n, err := src.Read(head[:])
		if n > 0 {
			buf := chunks.Get().(*[]byte)
			copy(*buf, head[:n])
			err = at.carry(src, *buf, n, err, write)
			chunks.Put(buf)
		}
		if err != nil {
			return err
		}
	}
}

// frames follows the boundaries of frames in a stream of bytes.
type frames struct {
	head  [frame.HeaderSize]byte
	have  int    // bytes of head
	body  int    // bytes of the frame's body that are still to come
	begun uint64 // frames whose header has passed
}

func (f *frames) between() bool { return f.have == 0 && f.body == 0 }

// pass takes in that b went by. Whether the frames are allowed is for their reader to judge.
func (f *frames) pass(b []byte) {
	for len(b) > 0 {
		if f.body > 0 {
			n := min(f.body, len(b))
			f.body -= n
			b = b[n:]
			continue
		}
		n := copy(f.head[f.have:], b)
		f.have += n
		b = b[n:]
		if f.have == len(f.head) {
			f.begun++
			f.have, f.body = 0, int(binary.BigEndian.Uint32(f.head[:]))
		}
	}
}

// carry copies from the n bytes in buf on, which came with err, until no frame is begun.
func (f *frames) carry(src io.Reader, buf []byte, n int, err error, write func([]byte) error) error {
	f.pass(buf[:n])
	for {
		if err == nil && !f.between() { // the rest is about to come
			var more int
			more, err = src.Read(buf[n:])
			f.pass(buf[n : n+more])
			n += more
		}
		if failed := write(buf[:n]); failed != nil {
			return failed
		}
		if err != nil || f.between() {
			return err
		}
		n = 0
	}
}
