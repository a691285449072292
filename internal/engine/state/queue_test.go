package state

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/trunkline/trunkline/protocol"
)

func TestSpans(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var s spans
		want := map[protocol.Offset]bool{}
		offset := func(name string) protocol.Offset { return protocol.Offset(rapid.IntRange(0, 40).Draw(t, name)) }
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			from := offset("from")
			if rapid.IntRange(0, 9).Draw(t, "cut") == 0 {
				s.removeBelow(from)
				for o := range from {
					delete(want, o)
				}
			} else {
				to := from + protocol.Offset(rapid.IntRange(0, 6).Draw(t, "length"))
				s.add(from, to)
				for o := from; o < to; o++ {
					want[o] = true
				}
			}
			next := protocol.Offset(60)
			for o := protocol.Offset(59); o < 60; o-- {
				require.Equal(t, want[o], s.has(o), "%d in %v", o, s)
				if !want[o] {
					next = o
				}
				require.Equal(t, next, s.next(o))
			}
			for i := 1; i < len(s); i++ {
				require.Greater(t, s[i].from, s[i-1].to, "spans touch: %v", s)
			}
		}
	})
}

// fate is what a naive model keeps of each message.
type fate struct {
	lease    protocol.Lease
	attempts uint32
	letters  Outputs
	ended    bool
	final    bool
}

// drawStep returns a step that a leader may take, and takes it in the model.
func drawStep(t *rapid.T, all []fate, taken protocol.Lease) Step {
	s := Step{Number: taken + 1, Previous: taken}
	for range rapid.IntRange(1, 4).Draw(t, "changes") {
		from := rapid.IntRange(0, len(all)-1).Draw(t, "from")
		c := Change{
			Kind: rapid.SampledFrom([]ChangeKind{Grant, Grant, End, End, Retry, Release}).Draw(t, "kind"), From: protocol.Offset(from),
			Count: uint32(rapid.IntRange(1, min(5, len(all)-from)).Draw(t, "count")),
		}
		if c.Kind != Grant {
			c.Held = all[from].lease
		}
		if c.Kind == End {
			c.Outcome, c.Outputs = Rejected, Outputs(rapid.IntRange(0, 3).Draw(t, "letters"))
			if c.Outputs != 0 {
				c.Text = "broken"
			}
		}
		for i := range c.Count { // a leader names only those to which the change applies
			if m := all[from+int(i)]; m.final || m.ended || m.lease != c.Held {
				c.Count = i
				break
			}
		}
		if c.Count == 0 || c.Held == 0 && (c.Kind == Retry || c.Kind == Release) {
			continue
		}
		for i := range c.Count {
			m := &all[from+int(i)]
			switch c.Kind {
			case Grant:
				m.lease, m.attempts = s.Number, m.attempts+1
			case End:
				m.lease, m.letters = 0, c.Outputs
				m.ended, m.final = c.Outputs != 0, c.Outputs == 0
			case Release:
				m.lease, m.attempts = 0, m.attempts-1
			default:
				m.lease = 0
			}
		}
		s.Changes = append(s.Changes, c)
	}
	return s
}

// flight returns steps that send one kind of the letters that are due.
func flight(all []fate, kind Outputs, taken protocol.Lease) []Step {
	f := OutboxBatch{Kind: kind, To: protocol.TopicPartition{Topic: 9, Partition: 2}, Sequence: 7}
	for i := range all {
		if m := &all[i]; m.ended && !m.final && m.letters&kind != 0 {
			f.Offsets = append(f.Offsets, protocol.Offset(i))
			m.letters &^= kind
			m.final = m.letters == 0
		}
	}
	if len(f.Offsets) == 0 {
		return nil
	}
	return []Step{
		{Number: taken + 1, Previous: taken, Changes: []Change{{Kind: BeginPublish, Batch: f}}},
		{Number: taken + 2, Previous: taken + 1, Changes: []Change{{Kind: EndPublish}}},
	}
}

// TestQueueModel compares a queue with a naive model, and with a replica that applies some steps again with all that followed, as leaders
// propose them again after a failure, and is loaded from a checkpoint now and then.
func TestQueueModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, replica := New(4, 4), New(4, 4)
		s.Next, replica.Next = 30, 30
		for _, r := range []*State{&s, &replica} {
			r.cursors.tracksUse, r.producers.tracksUse = true, true
			require.Zero(t, r.Apply(QueueOpen("jobs", 0, []byte("policy"))).Code)
		}
		all := make([]fate, 30)
		var steps []Step
		for range rapid.IntRange(1, 25).Draw(t, "steps") {
			next := []Step{drawStep(t, all, s.cursors.queues["jobs"].LastStep)}
			if rapid.Bool().Draw(t, "post") {
				next = append(next, flight(all, rapid.SampledFrom([]Outputs{DeadLetter, Receipt}).Draw(t, "kind"), next[0].Number)...)
			}
			for i := range next {
				r := s.Apply(QueueStep("jobs", &next[i]))
				require.Zero(t, r.B, "it applies to all its messages")
				require.Equal(t, r, replica.Apply(QueueStep("jobs", &next[i])))
			}
			steps = append(steps, next...)
			again := rapid.IntRange(0, min(3, len(steps))).Draw(t, "again")
			for i := range steps[len(steps)-again:] {
				replica.Apply(QueueStep("jobs", &steps[len(steps)-again+i]))
			}
			b := replica.AppendCheckpoint(nil, CheckpointMagic, testPartition, 1)
			require.Equal(t, s.AppendCheckpoint(nil, CheckpointMagic, testPartition, 1), b)
			replica = New(4, 4)
			_, err := replica.DecodeCheckpoint(b, CheckpointMagic, testPartition)
			require.NoError(t, err)
			compare(t, all, &s)
		}
	})
}

func compare(t *rapid.T, all []fate, s *State) {
	q, _ := s.Queue("jobs")
	floor := len(all)
	for i := len(all) - 1; i >= 0; i-- {
		m, o := all[i], protocol.Offset(i)
		if !m.final {
			floor = i
		}
		require.Equal(t, m.final, q.Final(o), "message %d", i)
		j, open := q.Job(o)
		require.Equal(t, !m.final && (m.attempts > 0 || m.ended), open, "message %d", i)
		if open {
			require.Equal(t, m.lease, j.Lease)
			require.Equal(t, m.attempts, j.Attempts)
			require.Equal(t, m.letters, j.Outputs)
		}
	}
	require.EqualValues(t, floor, q.Floor)
	c, _ := s.Cursor("jobs")
	require.Equal(t, q.Floor, c.Offset)
	require.True(t, c.Shared)
	for _, start := range []protocol.Offset{0, 7, 30} {
		require.Equal(t, tallyOf(all, q.Floor, start), q.QueueStats(start, s.Next), "from %d on", start)
	}
}

// tallyOf counts what Queue.QueueStats counts, one by one.
func tallyOf(all []fate, floor, start protocol.Offset) (want QueueStats) {
	for o := max(floor, start); o < protocol.Offset(len(all)); o++ {
		m := all[o]
		switch {
		case m.final:
			want.Final++
			continue
		case m.ended:
			want.Letters++
		case m.lease != 0:
			want.Held++
		case m.attempts > 0:
			want.Delayed++
		default:
			want.Waiting++
		}
		want.MostAttempts = max(want.MostAttempts, m.attempts)
	}
	return want
}

// TestTallyCountsWhatIsThere, not what was granted before it is published.
func TestTallyCountsWhatIsThere(t *testing.T) {
	q := newQueue(0)
	require.Zero(t, q.ApplyStep(&Step{Number: 1, Changes: []Change{{Kind: Grant, From: 2, Count: 4}}}))
	require.Equal(t, QueueStats{Waiting: 2, Held: 1, MostAttempts: 1}, q.QueueStats(0, 3))
}

func TestQueueKeepsThePlace(t *testing.T) {
	s := New(4, 4)
	s.Next = 10
	require.Zero(t, applyAt(t, &s, versionWorkQueues, 1000, CursorOpen("a", 0), CursorActivate("a"), CursorAck("a", 1, 4)).Code)
	require.Equal(t, Result{A: 4, B: 2}, applyAt(t, &s, versionWorkQueues, 1000, QueueOpen("a", 0, nil)))
	require.Equal(t, protocol.CodeStaleActivation, s.Apply(CursorAck("a", 1, 6)).Code, "the consumer of before")
	require.Equal(t, protocol.CodeInvalidRequest, s.Apply(CursorActivate("a")).Code, "no consumer can have it alone")

	done := Step{Number: 1, Changes: []Change{{Kind: End, From: 4, Count: 1, Outcome: Done}, {Kind: End, From: 7, Count: 2, Outcome: Done}}}
	require.Equal(t, Result{A: 5}, s.Apply(QueueStep("a", &done)))
	require.Equal(t, Result{A: 1, B: 2}, s.Apply(QueueClose("a")))
	require.Equal(t, Result{A: 3, B: 5}, s.Apply(CursorActivate("a")))

	require.Equal(t, protocol.CodeNotFound, s.Apply(QueueStep("a", &done)).Code)
	require.Zero(t, s.Apply(QueueOpen("b", 3, []byte{})).Code)
	require.EqualValues(t, 1, s.Apply(CursorDelete("b")).A)
	_, known := s.Queue("b")
	require.False(t, known)
}

// TestLostStep: what a leader has prepared on top of a step that got lost waits until that one comes again.
func TestLostStep(t *testing.T) {
	q := newQueue(0)
	first := Step{Number: 1, Changes: []Change{{Kind: End, From: 0, Count: 1, Outcome: Done}}}
	second := Step{Number: 2, Previous: 1, Changes: []Change{{Kind: End, From: 1, Count: 1, Outcome: Done}}}
	require.NotZero(t, q.ApplyStep(&second))
	for range 2 {
		require.Zero(t, q.ApplyStep(&first))
		require.Zero(t, q.ApplyStep(&second))
	}
	require.EqualValues(t, 2, q.Floor)
}

func TestQueueSkipsWhatIsGone(t *testing.T) {
	q := newQueue(0)
	q.ApplyStep(&Step{Number: 1, Changes: []Change{{Kind: Grant, From: 0, Count: 8}, {Kind: End, From: 6, Count: 1, Held: 1, Outcome: Done}}})
	q.ApplyStep(&Step{Number: 2, Previous: 1, Changes: []Change{{Kind: Skip, From: 6}}})
	require.EqualValues(t, 7, q.Floor)
	n, _ := q.Jobs()
	require.Equal(t, 1, n)
	q.ApplyStep(&Step{Number: 3, Previous: 2, Changes: []Change{{Kind: Skip, From: 3}}})
	require.EqualValues(t, 7, q.Floor, "it never goes back")
}

// TestQueueVectors freezes what brokers have on disk.
func TestQueueVectors(t *testing.T) {
	s := New(4, 4)
	s.Next, s.Epoch = 20, 3
	step := Step{Number: 5, Changes: []Change{
		{Kind: Grant, From: 0, Count: 9, Holder: 77}, {Kind: End, From: 0, Count: 2, Held: 5, Outcome: Done},
		{Kind: End, From: 3, Count: 1, Held: 5, Outcome: Rejected, Outputs: DeadLetter | Receipt, Text: "no such number"},
		{Kind: Retry, From: 4, Count: 1, Held: 5, At: 1_700_000_060_000}, {Kind: Release, From: 5, Count: 1, Held: 5},
		{Kind: End, From: 6, Count: 1, Held: 5, Outcome: Exhausted, Outputs: DeadLetter}, {Kind: End, From: 7, Count: 2, Held: 5, Outcome: Expired},
		{Kind: Park, Text: "+41-44", At: 1_700_000_090_000}, {Kind: Park, Text: "+41-45"}, {Kind: Wake, Text: "+41-45"},
		{Kind: BeginPublish, Batch: OutboxBatch{Kind: DeadLetter, To: protocol.TopicPartition{Topic: 9, Partition: 2}, Sequence: 7, Offsets: []protocol.Offset{3, 6}}},
	}}
	ops := []Op{
		QueueOpen("billing", 0, []byte{0x90}), QueueOpen("plain", 2, nil), QueueStep("billing", &step),
		QueueStep("billing", &Step{Number: 6, Previous: 5, Changes: []Change{{Kind: EndPublish}, {Kind: Skip, From: 2}}}), QueueClose("plain"),
	}
	b := NewOps(3, 1_700_000_000_123)
	b.Reset(versionWorkQueues, 3, 1_700_000_000_123)
	for _, o := range ops {
		b.Add(o)
	}
	golden(t, "command_queue", b.Bytes())
	applyAt(t, &s, versionWorkQueues, 1_700_000_000_123, ops[:3]...)
	golden(t, "checkpoint_queue", s.AppendCheckpoint(nil, CheckpointMagic, testPartition, 3))
	applyAt(t, &s, versionWorkQueues, 1_700_000_000_123, ops[3:]...)
	q, _ := s.Queue("billing")
	require.EqualValues(t, 2, q.Floor)
	require.True(t, q.Final(6))
	j, _ := q.Job(3)
	require.Equal(t, Job{Attempts: 1, Outcome: Rejected, Outputs: Receipt}, j)
	require.Equal(t, "no such number", q.Reason(3))
}

func TestQueueParks(t *testing.T) {
	s := New(4, 4)
	require.Zero(t, s.Apply(QueueOpen("a", 0, nil)).Code)
	s.Apply(QueueStep("a", &Step{Number: 1, Changes: []Change{{Kind: Park, Text: "+41", At: 5000}, {Kind: Park, Text: "+49"}}}))
	q, _ := s.Queue("a")
	until, parked := q.Parked("+41")
	require.True(t, parked)
	require.EqualValues(t, 5000, until)
	s.Apply(QueueStep("a", &Step{Number: 2, Previous: 1, Changes: []Change{{Kind: Wake, Text: "+41"}}}))
	q, _ = s.Queue("a")
	n, _ := q.ParkedKeys()
	require.Equal(t, 1, n)
}

func FuzzStep(f *testing.F) {
	f.Add(appendStep(nil, &Step{Number: 3, Changes: []Change{
		{Kind: Grant, From: 5, Count: 9}, {Kind: End, From: 5, Count: 1, Held: 3, Outcome: Rejected, Outputs: 3, Text: "no"},
		{Kind: Retry, From: 6, Count: 2, Held: 3, At: 1 << 40}, {Kind: Park, Text: "k", At: 1}, {Kind: Skip, From: 4},
		{Kind: BeginPublish, Batch: OutboxBatch{Kind: Receipt, Sequence: 3, Offsets: []protocol.Offset{5, 9}}}, {Kind: EndPublish},
	}}))
	f.Add([]byte{1, 1, byte(Wake), 1}) // the text is cut off
	f.Fuzz(func(t *testing.T, b []byte) {
		s, ok := parseStep(b[:len(b):len(b)])
		if !ok {
			return
		}
		again, ok := parseStep(appendStep(nil, &s))
		require.True(t, ok)
		require.Equal(t, s, again)
		q := newQueue(0)
		q.ApplyStep(&s)
		n, _ := q.Jobs()
		require.LessOrEqual(t, n, MaxOpenJobs)
	})
}

// TestQueuesAreBoundedTogether: more could not be read from a checkpoint. What makes room is always possible.
func TestQueuesAreBoundedTogether(t *testing.T) {
	if testing.Short() {
		t.Skip("it opens as many jobs as a partition can have")
	}
	s := New(4, 100)
	s.Next = MaxOpenJobs
	grant := Step{Number: 1, Changes: []Change{{Kind: Grant, Count: MaxOpenJobs / 2}, {Kind: Grant, From: MaxOpenJobs / 2, Count: MaxOpenJobs / 2}}}
	full := 0
	for ; full < 100; full++ {
		name := fmt.Sprint("s", full)
		require.Zero(t, s.Apply(QueueOpen(name, 0, nil)).Code)
		if o := QueueStep(name, &grant); s.Apply(o).Code != 0 {
			require.ErrorContains(t, s.Apply(o).Err(o), "some must end")
			break
		}
	}
	require.Less(t, full*(minJobSize+MaxReasonBytes)*MaxOpenJobs, MaxCheckpointBytes-50<<20)
	require.Greater(t, full, 30)
	require.Zero(t, s.Apply(QueueStep("s0", &grant)).Code, "a repeat")
	for i := range protocol.Lease(2) {
		end := Step{Number: 2 + i, Previous: 1 + i, Changes: []Change{{Kind: End, From: MaxOpenJobs / 2 * protocol.Offset(i), Count: MaxOpenJobs / 2, Held: 1, Outcome: Done}}}
		require.Zero(t, s.Apply(QueueStep("s0", &end)).Code)
	}
	require.Zero(t, s.Apply(QueueStep(fmt.Sprint("s", full), &grant)).Code)
}

// TestCheckpointsHoldFullQueues: a replica could not start from a checkpoint that is larger than what is read.
func TestCheckpointsHoldFullQueues(t *testing.T) {
	if testing.Short() {
		t.Skip("it encodes the largest possible queue")
	}
	q := newQueue(0)
	text := strings.Repeat("x", MaxReasonBytes-6)
	for o := range protocol.Offset(MaxOpenJobs) {
		q.open[2*o], q.reasons[2*o] = Job{Outcome: Rejected, Outputs: DeadLetter}, text
		q.final.Add(2*o + 1)
		q.parked[fmt.Sprintf("%06d%s", o, text)] = 1
	}
	require.LessOrEqual(t, len(appendQueue(nil, q)), q.maxCheckpointSize(true)+100)
}

// TestOnlyWorkersUseAQueue: one whose messages expire or are removed, and that nobody works on, can be forgotten.
func TestOnlyWorkersUseAQueue(t *testing.T) {
	s := New(4, 4)
	s.Next = 10
	applyAt(t, &s, versionWorkQueues, 1000, QueueOpen("a", 0, nil))
	applyAt(t, &s, versionWorkQueues, 2000, QueueStep("a", &Step{Number: 1, Changes: []Change{{Kind: Grant, Count: 1}}}))
	alone := Step{Number: 2, Previous: 1, Changes: []Change{{Kind: Skip, From: 2}, {Kind: End, From: 2, Count: 1, Outcome: Expired}}}
	require.Equal(t, Result{A: 3}, applyAt(t, &s, versionWorkQueues, 3000, QueueStep("a", &alone)))
	require.EqualValues(t, 2000, s.Cursors()["a"].Used)
}
