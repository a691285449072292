package worker

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/client"
)

const (
	// topUp is how long a worker that has a message waits for another one of its batch.
	topUp = 5 * time.Millisecond
	// maxToil bounds the work on most messages. One in longOneIn takes longer than its lease.
	maxToil   = 10 * time.Millisecond
	longOneIn = 400
	// recalled is how many calls of Receive ago a message may have come that waited in the process: each broker has handed out one.
	recalled = 8
)

// hand is one worker of a shared subscription. It belongs to one goroutine.
type hand struct {
	*process
	task   *Work
	number int
	w      *client.Worker
	calls  [recalled]int64 // when Receive was called, Unix ms, the last ones
	nth    int
}

// share lets workers share a subscription until ctx ends. What they have then they finish.
func (p *process) share(ctx, open context.Context, c *client.Client, t *Work) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var hands sync.WaitGroup
	for number := range t.Workers {
		opts := []client.WorkerOption{client.WithPolicy(t.Policy)}
		if t.Inherit {
			opts = []client.WorkerOption{client.StartAt(client.Latest())}
		}
		if t.Batch == 1 {
			opts = append(opts, client.WithPrefetch(0))
		}
		w, err := c.Worker(open, p.task.Topic, t.Subscription, opts...)
		if err != nil {
			cancel(err)
			break
		}
		hands.Go(func() {
			if err := (&hand{process: p, task: t, number: number, w: w}).toil(ctx); err != nil {
				cancel(err)
			}
		})
	}
	if ctx.Err() == nil {
		p.say(Report{What: Opened})
	}
	hands.Wait()
	return context.Cause(ctx)
}

func (h *hand) toil(ctx context.Context) error {
	for {
		jobs, err := h.take(ctx)
		if len(jobs) == 0 {
			leave, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveLimit)
			defer cancel()
			return errors.Join(err, h.w.Close(leave))
		}
		for _, i := range rand.Perm(len(jobs)) {
			if err := h.attempt(jobs[i]); err != nil {
				return err
			}
		}
		if err := h.commit(ctx, jobs); err != nil {
			return err
		}
	}
}

// take waits for a message, and returns it with those that come at once. None: ctx has ended, or the worker failed.
func (h *hand) take(ctx context.Context) (jobs []*client.Job, err error) {
	h.calls[h.nth%recalled] = time.Now().UnixMilli()
	h.nth++
	h.say(Report{What: Waiting, Worker: h.number, At: time.Now().UnixMilli()})
	j, err := h.w.Receive(ctx)
	wait, cancel := context.WithTimeout(ctx, topUp)
	defer cancel()
	for ; err == nil; j, err = h.w.Receive(wait) {
		h.handed(j)
		if jobs = append(jobs, j); len(jobs) == h.task.Batch {
			return jobs, nil
		}
	}
	if ctx.Err() != nil || len(jobs) > 0 {
		err = nil // what is wrong comes again
	}
	return jobs, err
}

func (h *hand) handed(j *client.Job) {
	r := Report{What: Handed, Worker: h.number, Partition: int32(j.Partition), Offset: int64(j.Offset), Attempt: j.Attempt, At: time.Now().UnixMilli()}
	if h.task.Batch == 1 {
		r.Since = h.calls[h.nth%recalled]
	}
	h.say(r.about(j.Value))
}

// attempt works on a message and says how that ended. Some are never any good, some are refused at once; with most it is a matter of luck.
func (h *hand) attempt(j *client.Job) error {
	time.Sleep(rand.N(maxToil))
	id, _ := payload.Decode(j.Value)
	r := Report{What: Ruling, Partition: int32(j.Partition), Offset: int64(j.Offset), Attempt: j.Attempt, Verdict: Ack}
	luck := rand.IntN(100)
	switch {
	case id.Seq%32 == 7 || luck < 10:
		r.Verdict = Nack
	case id.Seq%32 == 15:
		r.Verdict = Reject
	case luck < 15 && len(j.Key) > 0:
		r.Verdict, r.Text = Park, string(j.Key)
	case rand.IntN(longOneIn) == 0:
		time.Sleep(h.task.Policy.Lease * 3 / 2)
	}
	r.At = time.Now().UnixMilli()
	h.say(r)
	switch r.Verdict {
	case Nack:
		return h.w.Nack(j)
	case Reject:
		return h.w.Reject("it is no good", j)
	case Park:
		return h.w.Park(0, j)
	}
	return h.w.Ack(j)
}

// commit waits until what was said is committed, and reports which of it counted.
func (h *hand) commit(ctx context.Context, jobs []*client.Job) error {
	var late *client.StaleError
	err := h.w.Commit(context.WithoutCancel(ctx))
	if err != nil && !errors.As(err, &late) {
		return err
	}
	for _, j := range jobs {
		r := Report{What: Ruled, Partition: int32(j.Partition), Offset: int64(j.Offset), Attempt: j.Attempt, At: time.Now().UnixMilli()}
		if late != nil && slices.Contains(late.Jobs, client.StaleJob{Partition: j.Partition, Offset: j.Offset}) {
			r.What = TooLate
		}
		h.say(r)
	}
	return nil
}
