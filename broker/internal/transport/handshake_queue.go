package transport

import (
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	// napTime is between two turns of the queue.
	napTime = time.Millisecond
	// patience is how long a client may have to wait for its turn. Who would wait longer is refused at once.
	patience = time.Minute
	// remindEvery is how often a client that waits is told so: a silent broker would be taken for a dead one.
	remindEvery = 2 * time.Second
	// strangersTurn is how often a stranger goes before clients that are known.
	strangersTurn = 4
	// paceTurns is how many turns the queue's pace is measured over, at least.
	paceTurns = 100
)

// line is one of the two in a queue.
type line int

const (
	strangers line = iota
	known
	lines
)

// handshakeQueue lets handshakes begin one after the other, as the processors have time for them.
//
// A handshake costs about a millisecond of a processor, whoever asks for it. All at once, those of a thousand clients would stand before
// each message of those who are connected, and end after their clients have given up. So in one turn no more begin than there are
// processors, and between two turns the queue sleeps: who sleeps is woken late where much is to be done, in this process or in another
// one. So the queue moves as fast as the machine can take, and it always moves.
type handshakeQueue struct {
	atOnce int           // handshakes that begin in one turn
	ration *rate.Limiter // of strangers; nil: none
	closed chan struct{}

	mu      sync.Mutex             // guards the following
	waiting [lines][]chan struct{} // a channel each, closed when it is its turn
	awake   bool                   // run is
	since   time.Time              // run counts turns
	begun   int                    // handshakes since then
	turn    int
}

// newHandshakeQueue returns a queue that lets at most ration strangers begin in a second, after a quiet second as many at once; 0: no ration.
func newHandshakeQueue(atOnce, ration int) *handshakeQueue {
	q := &handshakeQueue{atOnce: atOnce, closed: make(chan struct{})}
	if ration > 0 {
		q.ration = rate.NewLimiter(rate.Limit(ration), ration)
	}
	return q
}

// wait returns when it is the caller's turn, or when the queue was closed. Meanwhile it calls remind now and then.
func (q *handshakeQueue) wait(l line, remind func()) {
	q.waitWhile(l, func() bool { remind(); return true })
}

// waitWhile is like wait, but leaves the queue when patient returns false. It reports whether the turn has come.
func (q *handshakeQueue) waitWhile(l line, patient func() bool) bool {
	turn := make(chan struct{})
	q.mu.Lock()
	q.waiting[l] = append(q.waiting[l], turn)
	if !q.awake {
		q.awake, q.since, q.begun = true, time.Now(), 0
		go q.run() // ends when nobody waits
	}
	q.mu.Unlock()
	again := time.Tick(remindEvery)
	for {
		select {
		case <-turn:
			return true
		case <-q.closed:
			return false
		case <-again:
			if !patient() && q.leave(l, turn) {
				return false
			}
		}
	}
}

// leave removes a client from its line, unless its turn has just come.
func (q *handshakeQueue) leave(l line, turn chan struct{}) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.waiting[l], turn)
	if i >= 0 {
		q.waiting[l] = slices.Delete(q.waiting[l], i, i+1)
	}
	return i >= 0
}

func (q *handshakeQueue) run() {
	for q.next() {
		select {
		case <-q.closed:
			return
		case <-time.After(napTime):
		}
	}
}

// next lets as many begin as there are processors. It returns false if nobody waits.
func (q *handshakeQueue) next() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.length() == 0 {
		q.awake = false
		return false
	}
	for range q.atOnce {
		if q.turn++; !q.begin(q.first()) {
			q.begin(lines - 1 - q.first())
		}
	}
	return true
}

// first returns the line whose turn it is.
func (q *handshakeQueue) first() line {
	if q.turn%strangersTurn == 0 {
		return strangers
	}
	return known
}

// begin lets the first of a line begin, if there is one that may.
func (q *handshakeQueue) begin(l line) bool {
	if len(q.waiting[l]) == 0 || l == strangers && q.ration != nil && !q.ration.Allow() {
		return false
	}
	close(q.waiting[l][0])
	q.waiting[l] = q.waiting[l][1:]
	q.begun++
	return true
}

func (q *handshakeQueue) length() int { return len(q.waiting[strangers]) + len(q.waiting[known]) }

// long reports whether a client that came now would have to wait for more than patience.
func (q *handshakeQueue) long(l line) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	ahead := len(q.waiting[l])
	if l == strangers {
		ahead = q.length()
	}
	if l == strangers && q.ration != nil && float64(ahead) > float64(q.ration.Limit())*patience.Seconds() {
		return true
	}
	if !q.awake || q.begun < paceTurns {
		return false
	}
	return float64(ahead)/float64(q.begun) > patience.Seconds()/time.Since(q.since).Seconds()
}

// busy reports whether anybody waits.
func (q *handshakeQueue) busy() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.length() > 0
}
