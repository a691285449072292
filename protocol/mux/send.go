package mux

import (
	"net"
	"sync"

	"github.com/trunkline/trunkline/internal/bufpool"
)

// recordSize is the most that one TLS record holds. Smaller frames are joined before they are encrypted.
const recordSize = 16 << 10

// sender encrypts frames on the goroutines of its callers. No method waits for the network or fails, because the
// socket below conn only collects what is written.
type sender struct {
	s    *Session
	conn net.Conn

	mu   sync.Mutex
	held []byte // less than a record, which waits for the next flush
}

// send sends frames, and everything that was held back.
func (w *sender) send(frames []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.write(frames)
	w.flush()
}

// open holds back the frame that opens a stream, so that it leaves with the first data.
func (w *sender) open(frame []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.write(frame)
	if len(w.held) >= acceptBacklog/4*headerSize {
		w.flush()
	}
}

// data sends one frame of reserved data, and reports false if the stream has ended since the reservation. It leaves the
// flush to the next frame if that is already reserved.
func (w *sender) data(st *Stream, b []byte) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !st.endSent {
		var head [headerSize]byte
		w.hold(appendHeader(head[:0], typeData, 0, st.id, uint32(len(b))))
		w.write(b)
	}
	more := w.s.queued.Add(-int64(len(b))) > 0
	if !more || w.s.socket.unsent.Load() >= maxQuantum {
		w.flush()
	}
	return !st.endSent
}

// end sends a FIN or an RST, which no data of the stream may follow.
func (w *sender) end(st *Stream, flag uint16, code uint32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if flag == flagFIN && st.endSent {
		return
	}
	st.endSent = true
	w.write(appendHeader(nil, typeWindowUpdate, flag, st.id, code))
	w.flush()
}

// The methods below are called with mu held.

// write encrypts whole records without copying them first, and holds the rest.
func (w *sender) write(b []byte) {
	if room := max(0, recordSize-len(w.held)); len(b) >= room {
		w.hold(b[:room])
		w.encrypt()
		whole := len(b) - (len(b)-room)%recordSize
		if whole > room {
			_, _ = w.conn.Write(b[room:whole])
		}
		b = b[whole:]
	}
	w.hold(b)
}

func (w *sender) hold(b []byte) {
	if w.held == nil && len(b) > 0 {
		w.held = bufpool.Get(recordSize + headerSize)[:0]
	}
	w.held = append(w.held, b...)
}

func (w *sender) encrypt() {
	if len(w.held) > 0 {
		_, _ = w.conn.Write(w.held)
		w.held = w.held[:0]
	}
}

func (w *sender) flush() {
	w.encrypt()
	bufpool.Put(w.held)
	w.held = nil
	w.s.socket.flush()
	signal(w.s.room)
}
