package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/client"
)

// send publishes messages for the examples of workers.
func send(ctx context.Context, c *client.Client, values ...string) {
	for _, v := range values {
		if _, err := c.Publish(ctx, "texts", client.Record{Key: []byte("+41441234567"), Value: []byte(v)}); err != nil {
			log.Fatal(err)
		}
	}
}

// Start as many workers as the load requires. Each message goes to one of them.
func ExampleWorker_Run() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 4)
	defer stop()
	send(ctx, c, "hello")

	w, err := c.Worker(ctx, "texts", "delivery", client.WithConcurrency(16))
	if err != nil {
		log.Fatal(err)
	}
	err = w.Run(ctx, func(_ context.Context, j *client.Job) error {
		fmt.Printf("%s to %s\n", j.Value, j.Key)
		cancel() // simulates a signal
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: hello to +41441234567
}

// Messages may be acknowledged in any order.
func ExampleWorker_Jobs() {
	ctx := context.Background()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	send(ctx, c, "one", "two", "three")

	w, err := c.Worker(ctx, "texts", "delivery")
	if err != nil {
		log.Fatal(err)
	}
	for j, err := range w.Jobs(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s\n", j.Value)
		if err := w.Ack(j); err != nil {
			log.Fatal(err)
		}
		if string(j.Value) == "three" {
			break
		}
	}
	if err := w.Close(ctx); err != nil { // commits what was acknowledged
		log.Fatal(err)
	}
	// Output:
	// one
	// two
	// three
}

// The policy determines what happens to messages that fail, and a handler can override it.
func ExampleWithPolicy() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	if _, err := c.Admin().CreateTopic(ctx, "undelivered", client.TopicSpec{Partitions: 1}); err != nil {
		log.Fatal(err)
	}
	send(ctx, c, "hello")

	w, err := c.Worker(ctx, "texts", "delivery", client.WithPolicy(client.JobPolicy{
		Ordered: true, MaxAttempts: 10, MinDelay: time.Millisecond, MaxDelay: time.Hour, DeadLetterTopic: "undelivered",
	}))
	if err != nil {
		log.Fatal(err)
	}
	err = w.Run(ctx, func(_ context.Context, j *client.Job) error {
		fmt.Println("attempt", j.Attempt)
		if j.Attempt < 3 {
			return errors.New("no answer") // will be retried
		}
		cancel()
		return client.Reject(errors.New("no such number")) // will not be retried
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// attempt 1
	// attempt 2
	// attempt 3
}

// Messages for a phone that is switched off do not occupy a worker until it is back.
func ExampleClient_Wake() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	send(ctx, c, "hello", "are you there?")

	var reachable atomic.Bool
	w, err := c.Worker(ctx, "texts", "delivery", client.WithPolicy(client.JobPolicy{Ordered: true}))
	if err != nil {
		log.Fatal(err)
	}
	err = w.Run(ctx, func(_ context.Context, j *client.Job) error {
		if !reachable.Load() {
			time.AfterFunc(50*time.Millisecond, func() { // the network reports that the phone is back
				reachable.Store(true)
				if err := c.Wake(ctx, "texts", "delivery", string(j.Key)); err != nil {
					log.Print(err)
				}
			})
			return client.Park(24*time.Hour, errors.New("switched off"))
		}
		fmt.Printf("%s\n", j.Value)
		if string(j.Value) == "are you there?" {
			cancel()
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// hello
	// are you there?
}

// A publisher can have the outcome of a message reported, exactly once, on a topic of its choice.
func ExampleParseJobOutcome() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, stop := cluster(ctx, "texts", 1)
	defer stop()
	if _, err := c.Admin().CreateTopic(ctx, "receipts", client.TopicSpec{Partitions: 1}); err != nil {
		log.Fatal(err)
	}
	if _, err := c.Publish(ctx, "texts", client.Record{Value: []byte("hello"), ReceiptTo: "receipts"}); err != nil {
		log.Fatal(err)
	}
	w, err := c.Worker(ctx, "texts", "delivery")
	if err != nil {
		log.Fatal(err)
	}
	j, err := w.Receive(ctx)
	if err != nil {
		log.Fatal(err)
	}
	if err := errors.Join(w.Reject("no such number", j), w.Close(ctx)); err != nil {
		log.Fatal(err)
	}

	r, err := c.Reader(ctx, "receipts")
	if err != nil {
		log.Fatal(err)
	}
	m, err := r.Receive(ctx)
	if err != nil {
		log.Fatal(err)
	}
	if e, ok := client.ParseJobOutcome(m); ok {
		fmt.Printf("%s partition %d offset %d: %s after %d attempt, %s\n", e.Topic, e.Partition, e.Offset, e.Outcome, e.Attempts, e.Reason)
	}
	// Output: texts partition 0 offset 0: rejected after 1 attempt, no such number
}
