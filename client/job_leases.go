package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// MaxLeasedJobs is the most messages that one call of [Client.LeaseJobs] returns.
	MaxLeasedJobs = 1000
	// leasedBytes is the size of values at which such a call stops collecting.
	leasedBytes = 4 << 20
	// leaseLinger is how long it waits for another message once it has one.
	leaseLinger = 20 * time.Millisecond
	// maxLeaseLinger bounds the sum of those waits, so that a steady stream does not hold back the first message.
	maxLeaseLinger = 200 * time.Millisecond
	// minLeaseWait lets the brokers commit the first lease, so that a full queue does not seem empty.
	minLeaseWait = 200 * time.Millisecond
)

// JobLease identifies one delivery of a message in a shared subscription. Its text form is like
// "t7-p3-o1234-l56@sender".
type JobLease struct {
	ID           MessageID
	Number       protocol.Lease
	Subscription string // each subscription numbers its own leases
}

// MarshalText implements [encoding.TextMarshaler].
func (l JobLease) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%s-l%d@%s", l.ID, uint64(l.Number), l.Subscription), nil
}

// UnmarshalText implements [encoding.TextUnmarshaler].
func (l *JobLease) UnmarshalText(text []byte) error {
	delivery, subscription, _ := strings.Cut(string(text), "@")
	id, number, _ := strings.Cut(delivery, "-l")
	n, err := strconv.ParseUint(number, 10, 64)
	if err != nil || !protocol.ValidName(subscription) || l.ID.UnmarshalText([]byte(id)) != nil {
		return fmt.Errorf("%.64q is not a lease, such as t7-p3-o1234-l56@sender", text)
	}
	l.Number, l.Subscription = protocol.Lease(n), subscription
	return nil
}

// LeasedJob is a message that [Client.LeaseJobs] has returned.
type LeasedJob struct {
	Message
	Attempt int
	Lease   JobLease
}

// LeaseOptions configures [Client.LeaseJobs].
type LeaseOptions struct {
	Max  int           // from 1, the default, to MaxLeasedJobs
	Wait time.Duration // how long to wait for the first message; at least 200 ms, and a second by default
	// Duration is the length of the leases, from 100 ms to an hour. The default is that of the [JobPolicy]. A lease
	// restarts with its full length when its partition gets a new leader.
	Duration time.Duration
	Worker   string // see WithWorkerName
}

// LeaseJobs leases messages of an existing shared subscription, and keeps no state about them. Any client can settle
// them with [Client.SettleLeases], and nothing renews their leases. This suits gateways whose next request may reach
// another process. Other programs should use a [Worker], which is much faster.
func (c *Client) LeaseJobs(ctx context.Context, topic, subscription string, o LeaseOptions) ([]LeasedJob, error) {
	o.Max = cmp.Or(o.Max, 1)
	if o.Max < 1 || o.Max > MaxLeasedJobs {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "%d messages cannot be leased at once: the limit is %d", o.Max, MaxLeasedJobs)
	}
	extend := ExtendLease(o.Duration)
	if err := c.checkSettlement(ctx, topic, subscription, extend); err != nil {
		return nil, err
	}
	w, err := c.Worker(ctx, topic, subscription, WithPrefetch(o.Max), WithWorkerName(o.Worker), workerOption(func(c *workerConfig) { c.detaches = true }))
	if err != nil {
		return nil, err
	}
	// Closing releases all that the worker's streams still own. If that fails, those leases expire.
	defer func() {
		last, cancel := context.WithTimeout(ctx, finalCommitTimeout)
		defer cancel()
		_ = w.Close(last)
	}()
	jobs, err := w.detachJobs(ctx, o)
	if err != nil || len(jobs) == 0 {
		return nil, err
	}
	// An extension makes its stream the owner, and that stream ends without releasing anything.
	leases := xslices.Map(jobs, func(j LeasedJob) JobLease { return j.Lease })
	stale, err := c.settleLeases(ctx, topic, &settlement{LeaseVerdict: extend, subscription: subscription}, leases)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(jobs, func(j LeasedJob) bool { return slices.Contains(stale, j.Lease) }), nil
}

// collectJobs receives up to o.Max messages for each broker, and sorts them by urgency and age. Taking only the first
// to arrive would starve the partitions of all but the nearest broker.
func (w *Worker) collectJobs(ctx context.Context, o LeaseOptions) (jobs []*Job, _ error) {
	w.mu.Lock()
	brokers := max(1, len(w.streams))
	w.mu.Unlock()
	if brokers > 1 {
		wait.For(ctx, leaseLinger)
	}
	limit := max(minLeaseWait, cmp.Or(o.Wait, time.Second))
	var end time.Time
	for size := 0; len(jobs) < brokers*o.Max && size < leasedBytes; limit = min(leaseLinger, time.Until(end)) {
		waiting, cancel := context.WithTimeout(ctx, limit)
		j, err := w.receive(waiting, false)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			// What has already arrived costs no waiting.
			j, err = w.take(false)
			if j == nil && err == nil {
				break
			}
		}
		if err != nil {
			return nil, errors.Join(err, w.Return(jobs...))
		}
		w.c.hooks.messages(w.subscription, &j.Message)
		if len(jobs) == 0 {
			end = time.Now().Add(maxLeaseLinger)
		}
		jobs, size = append(jobs, j), size+j.held.size
	}
	slices.SortStableFunc(jobs, func(a, b *Job) int {
		return cmp.Or(cmp.Compare(a.held.rank, b.held.rank), a.AppendTime.Compare(b.AppendTime))
	})
	return jobs, nil
}

// detachJobs receives messages, which the worker then forgets without a verdict.
func (w *Worker) detachJobs(ctx context.Context, o LeaseOptions) (leased []LeasedJob, _ error) {
	jobs, err := w.collectJobs(ctx, o)
	if err == nil && len(jobs) > o.Max {
		jobs, err = jobs[:o.Max], w.Return(jobs[o.Max:]...)
	}
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, j := range jobs {
		if h := j.held; h.state == taken {
			h.state = settled
			h.l.drop(h)
			leased = append(leased, LeasedJob{j.Message, j.Attempt, JobLease{j.ID(), h.l.id.lease, w.subscription}})
		}
	}
	return leased, nil
}
