package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client/internal/verdicts"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Ack marks messages as done, so that they are not redelivered. Like the other methods that settle messages, it ignores
// those already settled and does not wait for the brokers; see [Worker.Commit].
func (w *Worker) Ack(jobs ...*Job) error {
	return w.settle(jobs, wire.VerdictAck, wire.NoMillis, "")
}

// Nack marks attempts as failed. The messages are retried according to the subscription's policy.
func (w *Worker) Nack(jobs ...*Job) error {
	return w.settle(jobs, wire.VerdictNack, wire.NoMillis, "")
}

// NackAfter marks attempts as failed and requests a retry after d.
func (w *Worker) NackAfter(d time.Duration, jobs ...*Job) error {
	return w.settle(jobs, wire.VerdictNack, inMillis(max(0, d)), "")
}

// Reject marks messages as permanently failed. They go to the dead-letter topic, if there is one, with the first 255
// bytes of reason.
func (w *Worker) Reject(reason string, jobs ...*Job) error {
	return w.settle(jobs, wire.VerdictReject, wire.NoMillis, truncateText(reason))
}

// forwardRun is how many consecutive messages without a key are forwarded to the same partition.
const forwardRun = 16

// Forward marks messages as done and has the subscription's broker publish each to another topic, with its headers and
// attributes. This happens exactly once, regardless of failures. A message goes to the partition of its key, and
// messages without a key are spread over the partitions. The topic must not be compacted, or the worker fails.
func (w *Worker) Forward(topic string, jobs ...*Job) error {
	return w.forward(topic, func(j *Job, byKey keyPartitioner, t *wire.TopicInfo) int {
		if j.Key != nil {
			return byKey(j.Key, len(t.Partitions))
		}
		// Runs of neighbouring offsets stay together, because the broker writes one batch at a time.
		return int((uint64(j.Partition) + uint64(j.Offset)/forwardRun) % uint64(len(t.Partitions)))
	}, jobs...)
}

func (w *Worker) forward(topic string, partition func(j *Job, byKey keyPartitioner, t *wire.TopicInfo) int, jobs ...*Job) error {
	if !protocol.ValidName(topic) {
		return fmt.Errorf("trunkline: forward: %w", invalidName("topic", topic))
	}
	t, err := w.c.cluster.Topic(w.ctx, topic)
	if err != nil {
		return fmt.Errorf("trunkline: forward: %w", w.c.explainNotFound(w.ctx, err, protocol.RolePublish, topic, ""))
	}
	defer w.c.cluster.Release(topic)
	byKey, err := keyPartitionerOf(t)
	if err != nil {
		return fmt.Errorf("trunkline: forward: %w", err)
	}
	for _, j := range jobs {
		to := fmt.Sprintf("%s/%d", topic, partition(j, byKey, t))
		if len(to) > wire.MaxVerdictText {
			return fmt.Errorf("trunkline: forward: the topic's name is too long to forward to: %s", topic)
		}
		if err := w.settle([]*Job{j}, wire.VerdictForward, wire.NoMillis, to); err != nil {
			return err
		}
	}
	return nil
}

// Return gives back messages that were not attempted. Other workers may receive them immediately, and the attempt is
// not counted.
func (w *Worker) Return(jobs ...*Job) error {
	return w.settle(jobs, wire.VerdictReturn, wire.NoMillis, "")
}

// Park suspends messages, and all later ones with the same keys, until [Client.Wake] wakes the keys or atMost has
// elapsed. Zero means no time limit. Parked messages do not occupy a worker. Use Park for work that cannot succeed
// until some event occurs, such as a phone reconnecting or a customer paying.
func (w *Worker) Park(atMost time.Duration, jobs ...*Job) error {
	for _, j := range jobs {
		if !parkable(j) {
			return fmt.Errorf("trunkline: park: the message at partition %d offset %d needs a key of 1 to %d bytes", j.Partition, j.Offset, wire.MaxVerdictText)
		}
	}
	for _, j := range jobs {
		if err := w.settle([]*Job{j}, wire.VerdictPark, millisOrNone(atMost), string(j.Key)); err != nil {
			return err
		}
	}
	return nil
}

func parkable(j *Job) bool { return len(j.Key) > 0 && len(j.Key) <= wire.MaxVerdictText }

// millisOrNone returns a duration that is unlimited if it is 0.
func millisOrNone(d time.Duration) uint64 {
	if d <= 0 {
		return wire.NoMillis
	}
	return inMillis(d)
}

// truncateText cuts a text to what a verdict may carry.
func truncateText(text string) string {
	if len(text) > wire.MaxVerdictText {
		text = text[:wire.MaxVerdictText]
	}
	return strings.ToValidUTF8(text, "")
}

// Extend sets the deadline for processing the messages to d from now, overriding [WithJobTimeout].
func (w *Worker) Extend(d time.Duration, jobs ...*Job) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.checkOwned(jobs); err != nil {
		return err
	}
	by := time.Now().Add(d)
	for _, j := range jobs {
		if h := j.held; h.state == taken {
			h.by = by
			if h.late != nil {
				h.late.Reset(d)
			}
		}
	}
	return nil
}

// checkOwned returns an error if the worker cannot accept verdicts on the jobs. Called with mu held.
func (w *Worker) checkOwned(jobs []*Job) error {
	for _, j := range jobs {
		if j == nil || j.held == nil || j.held.l.w != w {
			return errors.New("trunkline: the message is not from this worker")
		}
	}
	switch {
	case w.err != nil:
		return w.err
	case w.closing:
		return ErrClosed
	}
	return nil
}

func (w *Worker) settle(jobs []*Job, v wire.Verdict, millis uint64, text string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.checkOwned(jobs); err != nil {
		return err
	}
	for _, j := range jobs {
		switch h := j.held; h.state {
		case taken:
			w.addVerdict(h, v, millis, text)
		case lost:
			h.state = settled
			w.recordStale(h.l.id.partition, h.offset, 1)
		}
	}
	return nil
}

// addVerdict records a verdict on a message, which the worker then no longer holds. Called with mu held.
func (w *Worker) addVerdict(h *heldJob, v wire.Verdict, millis uint64, text string) {
	l := h.l
	h.state = settled
	l.drop(h)
	w.verdicts.Add(wire.Settlement{
		Partition: l.id.partition, From: h.offset, Count: 1, Lease: l.id.lease, Verdict: v, Millis: millis, Text: text,
	}, l.until)
	if link := w.leaders[l.id.partition]; link != nil {
		link.markDue()
	}
}

// staleJobs collects messages whose verdicts came too late, until Commit reports them.
type staleJobs struct {
	count int
	first []StaleJob
}

// maxStaleJobs bounds the messages that a StaleError lists.
const maxStaleJobs = 100

// recordStale notes that verdicts came too late. Called with mu held.
func (w *Worker) recordStale(p protocol.Partition, from protocol.Offset, count uint32) {
	for o := from; o < from+protocol.Offset(count); o++ {
		s := StaleJob{Partition: p, Offset: o}
		w.stale.count++
		if len(w.stale.first) < maxStaleJobs {
			w.stale.first = append(w.stale.first, s)
		}
		if w.cfg.stale != nil {
			w.cfg.stale(s)
		}
	}
}

// StaleError reports messages that were settled after their leases had expired. Other workers may also have processed
// them.
type StaleError struct {
	Count int        // number of such messages
	Jobs  []StaleJob // the first 100 of them
}

// Error implements error.
func (e *StaleError) Error() string {
	return fmt.Sprintf("trunkline: messages were settled too late and may be processed twice: %d in total, the first at partition %d offset %d",
		e.Count, e.Jobs[0].Partition, e.Jobs[0].Offset)
}

// Commit waits until all verdicts given before the call are committed on a majority of replicas. If some came too late,
// it returns a [*StaleError] once the rest are committed. Each such message is reported once, including those from
// before the call.
func (w *Worker) Commit(ctx context.Context) error {
	w.mu.Lock()
	round := w.verdicts.EndRound()
	for _, ws := range w.streams {
		ws.hurry = true
		ws.wakeWriter()
	}
	w.mu.Unlock()
	for {
		changed := w.changed.next()
		if done, err := w.committed(round); done {
			return err
		}
		select {
		case <-changed:
		case <-w.ctx.Done():
			return fmt.Errorf("trunkline: commit: %w", context.Cause(w.ctx))
		case <-ctx.Done():
			return fmt.Errorf("trunkline: commit: %w", contextErr(ctx))
		}
	}
}

// committed reports whether a round is settled, and which verdicts came too late.
func (w *Worker) committed(round uint64) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.verdicts.Settled(round) {
		return false, nil
	}
	m := w.stale
	w.stale = staleJobs{}
	if m.count == 0 {
		return true, nil
	}
	return true, &StaleError{Count: m.count, Jobs: m.first}
}

// reject resends everything for the partitions on which the broker has refused something, and reports whether there are
// any. Called with mu held.
func (ws *workStream) reject(refused []wire.StaleJobs, now time.Time) bool {
	again := make(map[protocol.Partition]struct{})
	for _, r := range refused {
		if r.Code != protocol.CodeStaleActivation && ws.w.leaders[r.Partition] == ws { // as far as is known
			again[r.Partition] = struct{}{}
		}
	}
	for p := range again {
		ws.notBefore = now.Add(verdictRetryDelay)
		ws.resync(p)
	}
	return len(again) > 0
}

// answered handles a broker's answer to verdicts, and reports whether some must be sent again. Called with mu held.
func (ws *workStream) answered(frame *settleFrame, now time.Time) bool {
	w := ws.w
	retry := w.verdicts.Answer(frame.items, ws.refused, now, func(i *verdicts.Item, code protocol.Code) {
		switch {
		case i.Verdict == wire.VerdictExtend && code != 0 && code != protocol.CodeStaleActivation:
			// The method reject sends it again.
		case i.Verdict == wire.VerdictExtend:
			w.renewed(i, code, frame.at.Add(ws.lease))
		case i.Verdict != wire.VerdictReturn:
			w.recordStale(i.Partition, i.From, i.Count)
		}
	})
	if len(frame.resynced) > 0 {
		ws.resyncAcked = append(ws.resyncAcked, frame.resynced...)
		ws.markDue()
	}
	if retry {
		ws.notBefore = now.Add(verdictRetryDelay)
		ws.markDue()
	}
	return retry
}

// setLeaderUnknown polls for leaders while the broker refuses verdicts because it does not lead. Called with mu held.
func (ws *workStream) setLeaderUnknown(refuses bool) {
	switch {
	case refuses && ws.asking == nil:
		ws.asking = ws.w.c.cluster.LeaderUnknown()
	case !refuses && ws.asking != nil:
		ws.asking()
		ws.asking = nil
	}
}
