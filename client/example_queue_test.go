package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/trunkline/trunkline/client"
)

// check stops the example if err is not nil.
func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// take receives the next n messages from a worker.
func take(ctx context.Context, w *client.Worker, n int) (jobs []*client.Job) {
	for range n {
		j, err := w.Receive(ctx)
		check(err)
		jobs = append(jobs, j)
	}
	return jobs
}

// A message can be delayed, and an expired message is never delivered.
func ExampleRecord_delayAndValidity() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	for _, r := range []client.Record{
		{Value: []byte("your code has expired"), ExpiresAt: time.Now().Add(-time.Second)},
		{Value: []byte("tomorrow"), DeliverAt: time.Now().AddDate(0, 0, 1)},
		{Value: []byte("in a moment"), DeliverAfter: 50 * time.Millisecond},
	} {
		_, err := c.Publish(ctx, "texts", r)
		check(err)
	}

	w, err := c.Worker(ctx, "texts", "delivery")
	check(err)
	j, err := w.Receive(ctx)
	check(err)
	fmt.Printf("%s\n", j.Value)
	// Output: in a moment
}

// Workers receive the most urgent waiting message first.
func ExampleAtPriority() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	send(ctx, c, "hello")
	_, err := c.Publish(ctx, "texts", client.Record{Value: []byte("flood warning"), Priority: client.AtPriority(0)})
	check(err)

	w, err := c.Worker(ctx, "texts", "delivery")
	check(err)
	j, err := w.Receive(ctx)
	check(err)
	fmt.Printf("%s\n", j.Value)
	// Output: flood warning
}

// Each method that settles messages accepts one or many. Commit waits until a majority of the replicas has stored the
// verdicts.
func ExampleWorker_NackAfter() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	send(ctx, c, "one", "two", "three", "four")
	w, err := c.Worker(ctx, "texts", "delivery")
	check(err)

	jobs := take(ctx, w, 4)
	check(errors.Join(w.Ack(jobs[:2]...), w.Reject("too long", jobs[2]), w.NackAfter(10*time.Millisecond, jobs[3:]...), w.Commit(ctx)))
	j, err := w.Receive(ctx)
	check(err)
	fmt.Printf("%s, attempt %d\n", j.Value, j.Attempt)
	// Output: four, attempt 2
}

// A handler can request more time for a message that needs it. The worker renews leases automatically.
func ExampleWorker_Extend() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	send(ctx, c, "a film")

	w, err := c.Worker(ctx, "texts", "delivery", client.WithJobTimeout(time.Minute))
	check(err)
	check(w.Run(ctx, func(_ context.Context, j *client.Job) error {
		defer cancel()
		if err := w.Extend(time.Hour, j); err != nil {
			return err
		}
		fmt.Printf("an hour for %s\n", j.Value)
		return nil
	}))
	// Output: an hour for a film
}

// Forward acknowledges a message and publishes it to another topic in one atomic step.
func ExampleWorker_Forward() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	_, err := c.Admin().CreateTopic(ctx, "abroad", client.TopicSpec{Partitions: 1})
	check(err)
	send(ctx, c, "hello")

	router, err := c.Worker(ctx, "texts", "routing")
	check(err)
	check(router.Forward("abroad", take(ctx, router, 1)...))

	w, err := c.Worker(ctx, "abroad", "delivery")
	check(err)
	fmt.Printf("%s\n", take(ctx, w, 1)[0].Value)
	// Output: hello
}

// Once the cause has been fixed, dead letters can be sent back to their original topic.
func ExampleAdmin_ResendDeadLetters() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	_, err := c.Admin().CreateTopic(ctx, "undelivered", client.TopicSpec{Partitions: 1})
	check(err)
	send(ctx, c, "hello")
	w, err := c.Worker(ctx, "texts", "delivery", client.WithPolicy(client.JobPolicy{DeadLetterTopic: "undelivered"}))
	check(err)
	check(errors.Join(w.Reject("no route", take(ctx, w, 1)...), w.Commit(ctx)))
	letters, err := c.Reader(ctx, "undelivered")
	check(err)
	_, err = letters.Receive(ctx) // the broker writes the dead letter shortly after the commit
	check(err)

	sent, err := c.Admin().ResendDeadLetters(ctx, "undelivered", func(d *client.DeadLetter) (bool, error) {
		return d.Reason == "no route", nil
	})
	check(err)
	fmt.Printf("%d sent back: %s\n", sent, take(ctx, w, 1)[0].Value)
	// Output: 1 sent back: hello
}

// Lag lists all subscriptions of a topic. For shared ones, it also counts the messages in each state.
func ExampleAdmin_Lag() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	send(ctx, c, "one", "two", "three")
	w, err := c.Worker(ctx, "texts", "delivery")
	check(err)
	jobs := take(ctx, w, 3)
	check(errors.Join(w.Ack(jobs[0]), w.NackAfter(time.Hour, jobs[1]), w.Commit(ctx)))

	all, err := c.Admin().Lag(ctx, "texts")
	check(err)
	for _, s := range all {
		fmt.Printf("%s: %d to do, %d with workers, %d delayed\n", s.Subscription, s.Records, s.Queue.Held, s.Queue.Delayed)
	}
	// Output: delivery: 2 to do, 1 with workers, 1 delayed
}

// A subscription keeps its position when it changes kind. The first worker makes it shared.
func ExampleAdmin_UnshareSubscription() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	send(ctx, c, "one", "two")
	w, err := c.Worker(ctx, "texts", "delivery")
	check(err)
	check(errors.Join(w.Ack(take(ctx, w, 1)...), w.Close(ctx)))

	_, err = c.Admin().UnshareSubscription(ctx, "texts", "delivery", false)
	check(err)
	s, err := c.Subscribe(ctx, "texts", "delivery")
	check(err)
	m, err := s.Receive(ctx)
	check(err)
	fmt.Printf("%s\n", m.Value)
	// Output: two
}

// Acknowledged messages remain in the log, so they can be processed again.
func ExampleAdmin_SeekSubscription() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	send(ctx, c, "one", "two")
	w, err := c.Worker(ctx, "texts", "delivery")
	check(err)
	check(errors.Join(w.Ack(take(ctx, w, 2)...), w.Close(ctx)))

	moves, err := c.Admin().SeekSubscription(ctx, "texts", "delivery", client.Seek{To: client.AtTime(time.Now().Add(-time.Hour))})
	check(err)
	fmt.Printf("from offset %d to %d\n", moves[0].From, moves[0].To)
	_, err = c.Admin().DeleteSubscription(ctx, "texts", "delivery") // when it is no longer needed
	check(err)
	// Output: from offset 2 to 0
}
