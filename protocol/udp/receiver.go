package udp

import (
	"net"
	"runtime"

	"golang.org/x/net/ipv4"
)

const (
	// maxPiece is the longest run the kernel hands over: what an IP packet can hold.
	maxPiece = 64 << 10
	// pieces is how many runs are read with one system call: single packets, as acknowledgements are, come so too.
	pieces = 4
	// busyReads is how many reads must come back full, one after the other, before a sparing receiver takes memory for offload.
	busyReads = 4
	// controlBytes is room for the control messages of one piece: ECN, packet info, segment size.
	controlBytes = 128
	// yieldAfter is how many datagrams of one sender are returned before other goroutines get a turn. quic-go queues 256
	// packets for a connection and drops the rest, and its reading goroutine would otherwise empty the socket without a
	// pause. The datagrams of different senders do not add up, because a turn of thousands of connections takes so long
	// that the socket would overflow.
	yieldAfter = 128
)

// Receiver reads from one socket.
type Receiver struct {
	conn *ipv4.PacketConn
	sock *net.UDPConn
	full int            // reads in a row that may still come back full before offload is switched on; 0: it is decided
	read []ipv4.Message // nil: without offload, callers' messages are read into directly

	received []ipv4.Message // of read: those with datagrams that were not handed out
	at       int            // where the next one begins in received[0]

	returned [256]uint8 // datagrams since the last yield, by the low byte of the sender's port
	yield    bool
}

// NewReceiver returns a Receiver for c, using receive offload if the system supports it. From then on, only this
// Receiver may read from c.
func NewReceiver(c *net.UDPConn) *Receiver {
	r := NewSparingReceiver(c)
	r.offload()
	return r
}

// NewSparingReceiver is like [NewReceiver] but intended for one of many mostly idle sockets. It allocates no memory for
// offload until several consecutive reads have come back full.
func NewSparingReceiver(c *net.UDPConn) *Receiver {
	return &Receiver{conn: ipv4.NewPacketConn(c), sock: c, full: busyReads}
}

// look counts reads that came back full.
func (r *Receiver) look(full bool) {
	switch {
	case r.full == 0:
	case !full:
		r.full = busyReads
	case r.full == 1:
		r.offload()
	default:
		r.full--
	}
}

// offload switches receive offload on, if the system offers it.
func (r *Receiver) offload() {
	r.full = 0
	if !offload(r.sock) {
		return
	}
	r.read = make([]ipv4.Message, pieces)
	for i := range r.read {
		r.read[i].Buffers = [][]byte{make([]byte, maxPiece)}
		r.read[i].OOB = make([]byte, controlBytes)
	}
}

// ReadBatch reads one datagram into the first buffer of each element of ms and returns how many it read, which is at
// least one unless there is an error. It blocks only if no datagram is available. The signature is the one that quic-go
// expects.
func (r *Receiver) ReadBatch(ms []ipv4.Message, flags int) (int, error) {
	if r.yield {
		r.returned, r.yield = [256]uint8{}, false
		runtime.Gosched()
	}
	n, err := r.readBatch(ms, flags)
	r.count(ms[:max(n, 0)])
	return n, err
}

// count decides whether the next read yields first.
func (r *Receiver) count(ms []ipv4.Message) {
	for i := range ms {
		if from, ok := ms[i].Addr.(*net.UDPAddr); ok {
			n := &r.returned[from.Port%len(r.returned)]
			*n++
			r.yield = r.yield || *n >= yieldAfter
		}
	}
}

func (r *Receiver) readBatch(ms []ipv4.Message, flags int) (int, error) {
	if r.read == nil {
		n, err := r.conn.ReadBatch(ms, flags)
		r.look(n == len(ms))
		return n, err
	}
	if len(r.received) == 0 {
		n, err := r.conn.ReadBatch(r.read, flags)
		if err != nil {
			return 0, err
		}
		r.received = r.read[:n]
	}
	n := 0
	for n < len(ms) && len(r.received) > 0 {
		r.cut(&ms[n])
		n++
	}
	return n, nil
}

// cut moves the next datagram into m.
func (r *Receiver) cut(m *ipv4.Message) {
	p := &r.received[0]
	end := p.N
	if size := segmentSize(p.OOB[:p.NN]); size > 0 {
		end = min(r.at+size, p.N)
	}
	m.N = copy(m.Buffers[0], p.Buffers[0][r.at:end])
	m.NN = copy(m.OOB, p.OOB[:p.NN])
	m.Flags, m.Addr = p.Flags, p.Addr
	if r.at = end; end == p.N {
		r.received, r.at = r.received[1:], 0
	}
}
