package queue

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// record is what happened to one message.
type record struct {
	key      string
	later    bool           // it was published for later, and has its place in the order when its time comes
	lease    protocol.Lease // by which it was handed out last
	until    time.Time      // nobody else may get it before
	attempt  uint32
	begun    uint32 // attempts that count
	done     bool
	verdicts int
}

// observations checks what workers see while everything fails that can.
type observations struct {
	*cluster
	rng     *rand.Rand
	policy  wire.Policy
	all     []record
	workers []*worker
	busy    map[string]protocol.Offset // the message of each key that is out
}

// TestHistory has workers that acknowledge, give back, vanish and come back, leaders that change, and steps that fail. In the end every message was
// done, none was with two workers in one lease, no attempt was forgotten, and messages of a key went out in their order. With a key pattern, no
// other message went out at all.
func TestHistory(t *testing.T) {
	for seed := range testsize.Seeds(40, 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { runHistory(t, seed) }) })
	}
}

func runHistory(t *testing.T, seed uint64) {
	h := &observations{cluster: newCluster(t, 1, failOnErrorLog(t)), rng: rand.New(rand.NewPCG(seed, 1)), busy: map[string]protocol.Offset{}}
	h.policy = wire.Policy{LeaseMillis: 1000, Ordered: seed%2 == 0, MinDelayMillis: 10, MaxDelayMillis: 100}
	if seed%4 >= 2 {
		h.policy.KeyPattern = "k/+"
	}
	for range 3 {
		h.workers = append(h.workers, h.begin())
	}
	for range 400 {
		h.step()
		synctest.Wait()
	}
	h.partitions[0].FailWith(func(string) error { return nil })
	h.partitions[0].Delay(nil)
	for range 4000 {
		left := 0
		for i := range h.all {
			if !h.all[i].done {
				left++
			}
		}
		if cur, _ := h.partitions[0].Cursor("work"); left == 0 && int(cur.Offset) == len(h.all) {
			break
		}
		for _, w := range h.workers {
			h.serve(w, false)
		}
		time.Sleep(20 * time.Millisecond)
		synctest.Wait()
	}
	cur, _ := h.partitions[0].Cursor("work")
	require.EqualValues(t, len(h.all), cur.Offset, "seed %d: not all messages are done", seed)
}

func (h *observations) begin() *worker {
	w := h.worker(1+h.rng.IntN(20), &h.policy)
	return w
}

// step does one of the things that happen.
func (h *observations) step() {
	switch n := h.rng.IntN(100); {
	case n < 40:
		key := ""
		if h.rng.IntN(3) > 0 {
			key = []string{"k/0", "k/1", "k/2", "other"}[h.rng.IntN(4)]
		}
		m, later := text(key, fmt.Sprint(len(h.all))), h.rng.IntN(5) == 0
		if later {
			due := time.Now().Add(time.Duration(h.rng.IntN(400)) * time.Millisecond)
			m.Headers = []batch.HeaderField{{Key: attr.DeliverAt, Value: fmt.Append(nil, due.UnixMilli())}}
		}
		h.publish(0, m)
		h.all = append(h.all, record{key: key, later: later, done: h.policy.KeyPattern != "" && !strings.HasPrefix(key, "k/")})
	case n < 85:
		h.serve(h.workers[h.rng.IntN(len(h.workers))], true)
	case n < 90: // a worker vanishes with what it has
		i := h.rng.IntN(len(h.workers))
		h.workers[i].Close()
		h.workers[i] = h.begin()
	case n < 93:
		h.elect()
		for i, w := range h.workers { // what still comes from the leader before is dropped
			h.workers[i] = h.join(1+h.rng.IntN(20), &h.policy, w.instance)
			h.workers[i].got = w.got
			h.renewAll(h.workers[i])
		}
	case n < 94:
		h.partitions[0].Repeat(h.rng.IntN(2) == 0)
		slowest := h.rng.IntN(3) * 20
		h.partitions[0].Delay(func() time.Duration { return time.Duration(1+slowest) * time.Millisecond })
	case n < 96:
		fail := h.rng.IntN(2) == 0
		h.partitions[0].FailWith(func(op string) error {
			if fail && op == "queue-step" {
				return protocol.Errorf(protocol.CodeOverloaded, "busy")
			}
			return nil
		})
	default:
		time.Sleep(time.Duration(h.rng.IntN(400)) * time.Millisecond)
	}
}

// renewAll has a worker tell the next leader what it has.
func (h *observations) renewAll(w *worker) {
	h.receive(w)
	m := wire.Settle{Named: []protocol.Partition{0}}
	for _, j := range w.got {
		m.Items = append(m.Items, wire.Settlement{From: j.offset, Count: 1, Lease: j.lease, Verdict: wire.VerdictExtend, Millis: wire.NoMillis})
	}
	require.NoError(h.t, w.Settle(h.t.Context(), &m))
}

// serve takes in what a worker was sent, and settles some of what it has.
func (h *observations) serve(w *worker, moody bool) {
	h.receive(w)
	h.settleSome(w, moody)
}

func (h *observations) receive(w *worker) {
	for {
		synctest.Wait()
		w.mu.Lock()
		ready := len(w.deliveries) > 0 || w.settledCount() > 0
		w.mu.Unlock()
		if !ready {
			break
		}
		before := len(w.got)
		b, err := fill(w.Worker)
		require.NoError(h.t, err)
		w.decode(b)
		for _, j := range w.got[before:] {
			h.recordDelivery(j)
		}
	}
}

// settleSome settles some of what a worker has.
func (h *observations) settleSome(w *worker, moody bool) {
	var keep, said []job
	m := wire.Settle{}
	for _, j := range w.got {
		r := &h.all[j.offset]
		if moody && h.rng.IntN(3) == 0 {
			keep = append(keep, j)
			continue
		}
		s := wire.Settlement{From: j.offset, Count: 1, Lease: j.lease, Verdict: wire.VerdictAck, Millis: wire.NoMillis}
		if moody {
			s.Verdict = []wire.Verdict{wire.VerdictAck, wire.VerdictAck, wire.VerdictNack, wire.VerdictReturn}[h.rng.IntN(4)]
		}
		r.verdicts++
		m.Items, m.Want, said = append(m.Items, s), m.Want+1, append(said, j)
	}
	w.got = keep
	if len(m.Items) > 0 {
		require.NoError(h.t, w.Settle(h.t.Context(), &m))
		synctest.Wait()
		h.settle(w, m.Items, said)
	}
}

// settle notes which verdicts counted.
func (h *observations) settle(w *worker, items []wire.Settlement, said []job) {
	w.stale = nil
	w.mu.Lock()
	open := len(w.pending)
	w.mu.Unlock()
	if open > 0 { // steps fail now: the answer follows, and says that nothing counted
		time.Sleep(200 * time.Millisecond)
		synctest.Wait()
	}
	b, err := fill(w.Worker)
	require.NoError(h.t, err)
	before := len(w.got)
	w.decode(b)
	for _, j := range w.got[before:] {
		defer h.recordDelivery(j)
	}
	type under struct {
		offset protocol.Offset
		lease  protocol.Lease
	}
	stale := map[under]protocol.Code{}
	for _, s := range w.stale {
		for i := range s.Count {
			stale[under{s.From + protocol.Offset(i), s.Lease}] = s.Code
		}
	}
	for n, s := range items {
		r, code := &h.all[s.From], stale[under{s.From, s.Lease}]
		if code != 0 && code != protocol.CodeStaleActivation {
			w.got = append(w.got, said[n]) // to be said again
		}
		if code != 0 || r.lease != s.Lease {
			continue
		}
		r.until = time.Time{}
		r.done = r.done || s.Verdict == wire.VerdictAck
		if s.Verdict == wire.VerdictReturn {
			r.begun--
		}
		if h.busy[r.key] == s.From && (r.done || r.begun == 0) { // the next leader does not know that one was out and came back untried
			delete(h.busy, r.key)
		}
	}
}

// recordDelivery checks a message that a worker got.
func (h *observations) recordDelivery(j job) {
	r := &h.all[j.offset]
	require.False(h.t, r.done, "message %d was done", j.offset)
	require.Greater(h.t, j.lease, r.lease)
	require.False(h.t, time.Now().Before(r.until), "message %d is with another worker until %v", j.offset, r.until)
	r.begun++
	require.GreaterOrEqual(h.t, j.attempt, r.begun, "attempts of message %d were forgotten", j.offset)
	r.lease, r.until, r.attempt = j.lease, time.Now().Add(500*time.Millisecond), j.attempt // it may have been on its way for half of the lease
	if !h.policy.Ordered || r.key == "" {
		return
	}
	if other, out := h.busy[r.key]; out && other != j.offset {
		h.t.Fatalf("message %d of key %s went out although %d is not done", j.offset, r.key, other)
	}
	h.busy[r.key] = j.offset
	for o := range j.offset {
		if h.all[o].key == r.key && !h.all[o].done && !h.all[o].later && !r.later {
			h.t.Fatalf("message %d overtook %d", j.offset, o)
		}
	}
}

func (w *Worker) settledCount() uint32 { return w.settled }
