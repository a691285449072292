package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/feed/feedtest"
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestStepOfALeadershipBefore: while a queue prepares a step, another broker leads for a moment and hands the same message out. The step has the number of
// one that was taken meanwhile, and must not pass for it when this broker leads again.
func TestStepOfALeadershipBefore(t *testing.T) {
	p := feedtest.New()
	c := &cluster{t: t, partitions: []*feedtest.Partition{p}}
	c.publish(0, text("", "a"))
	_, err := p.Do(t.Context(), state.QueueOpen("work", 0, nil))
	require.NoError(t, err)
	m := New(Config{})
	defer m.Close()
	_, lost, _ := p.Leading()
	s := &subscription{m: m, key: key{topic, "work"}, queues: map[protocol.Partition]*queue{}, short: map[*queue]struct{}{}}
	q := &queue{m: m, s: s, p: p, lost: lost, wake: make(chan struct{}, 1), pages: pages{p: p}}
	w := &Worker{s: s, wake: make(chan struct{}, 1)}
	s.wants(w, 1)
	require.True(t, q.begin())
	q.scan()
	q.handOut()

	p.Lose()
	p.Lead()
	step := state.Step{Number: q.number, Previous: q.st.LastStep, Changes: []state.Change{{Kind: state.Grant, Count: 1, Holder: 7}}}
	_, err = p.Do(t.Context(), state.QueueStep("work", &step))
	require.NoError(t, err)
	p.Lose()
	p.Lead()
	q.propose()
	require.Empty(t, w.out, "another worker has it")
}

// TestVerdictSaidAgain: who repeats a verdict on another stream is not told that it is committed while it is not.
func TestVerdictSaidAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a"))
		w := c.worker(1, nil)
		jobs := w.next(1)
		c.partitions[0].Delay(func() time.Duration { return time.Minute })
		ack := wire.Settle{Items: []wire.Settlement{{Count: 1, Lease: jobs[0].lease, Verdict: wire.VerdictAck}}}
		for _, said := range []*worker{w, c.join(0, nil, w.instance)} {
			require.NoError(t, said.Settle(t.Context(), &ack))
			synctest.Wait()
			require.Zero(t, said.settledCount())
		}
		c.partitions[0].Lose()
		c.m.Close()
	})
}
