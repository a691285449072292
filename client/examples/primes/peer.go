package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
)

const (
	jobsBucket = "primes"       // has the keys "leader", "job/ID" and "part/job/ID/N"
	tasksTopic = "primes.tasks" // the work queue
	parts      = 50             // of each job
)

// job asks for the number of primes below Limit. The leader fills in the other fields.
type job struct {
	Limit, Primes int
	FinishedBy    string
}

// peer works on tasks and, while it is the leader, also coordinates the jobs. All peers run the same code.
type peer struct {
	name   string
	client *client.Client
	jobs   *client.Bucket
}

func (p *peer) run(ctx context.Context) error {
	w, err := p.client.Worker(ctx, tasksTopic, "peers", client.WithPolicy(client.JobPolicy{Lease: 5 * time.Second}))
	if err != nil {
		return err
	}
	all, ctx := errgroup.WithContext(ctx)
	all.Go(func() error { return w.Run(ctx, p.work) })
	all.Go(func() error { return p.jobs.Election("leader").Run(ctx, []byte(p.name), p.lead) })
	return all.Wait()
}

// work stores the result of one part under the task's key. A task may run twice, but then stores the same result.
func (p *peer) work(ctx context.Context, task *client.Job) error {
	var from, to int
	if _, err := fmt.Sscan(string(task.Value), &from, &to); err != nil {
		return client.Reject(err)
	}
	_, err := p.jobs.Put(ctx, string(task.Key), []byte(strconv.Itoa(countPrimes(from, to))))
	return err
}

// lead coordinates the unfinished jobs, one at a time. All state is in the bucket, so any peer can take over.
func (p *peer) lead(ctx context.Context, token client.Revision) error {
	fmt.Printf("%s leads with token %d\n", p.name, token)
	w, err := p.jobs.Watch(ctx, client.WithKeys(client.KeyPrefix("job/")))
	if err != nil {
		return err
	}
	defer w.Close(ctx)
	for e, err := range w.Events(ctx) {
		if err != nil {
			return err
		}
		var j job
		if e.Kind != client.WatchPut || json.Unmarshal(e.Value, &j) != nil || j.FinishedBy != "" {
			continue
		}
		if j.Primes, err = p.gather(ctx, "part/"+e.Key+"/", j.Limit); err != nil {
			return err
		}
		j.FinishedBy = p.name
		result, _ := json.Marshal(j)
		// The brokers refuse the write if this peer no longer leads, or if the job has changed meanwhile.
		err = client.LockFromContext(ctx).Put(ctx, p.jobs, e.Key, result, client.IfRevision(e.Revision))
		if err != nil && !errors.Is(err, client.ErrRevisionMismatch) {
			return err
		}
	}
	return nil
}

// gather queues a task for each part that has no result yet, waits for all results, and returns their sum.
func (p *peer) gather(ctx context.Context, prefix string, limit int) (sum int, err error) {
	w, err := p.jobs.Watch(ctx, client.WithKeys(client.KeyPrefix(prefix)))
	if err != nil {
		return 0, err
	}
	defer w.Close(ctx)
	missing := make(map[string]string) // the range of each part, by key
	for n := range parts {
		missing[prefix+strconv.Itoa(n)] = fmt.Sprint(limit*n/parts, limit*(n+1)/parts)
	}
	for len(missing) > 0 {
		e, err := w.Next(ctx)
		switch {
		case err != nil:
			return 0, err
		case e.Kind == client.WatchPut && missing[e.Key] != "":
			count, _ := strconv.Atoi(string(e.Value))
			sum += count
			delete(missing, e.Key)
		case e.Kind == client.WatchCaughtUp:
			fmt.Printf("%s queues %d tasks\n", p.name, len(missing))
			for key, numbers := range missing {
				if _, err := p.client.Publish(ctx, tasksTopic, client.Record{Key: []byte(key), Value: []byte(numbers)}); err != nil {
					return 0, err
				}
			}
		}
	}
	return sum, nil
}
