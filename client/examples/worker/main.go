// Command worker sends texts until a signal stops it. Any number of these processes can share the work.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os/signal"
	"syscall"

	"github.com/trunkline/trunkline/client"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	c, err := client.ConnectFromEnv(ctx)
	if err != nil {
		return err
	}
	defer c.Close(ctx)

	w, err := c.Worker(ctx, "texts", "delivery", client.WithConcurrency(16), client.WithPolicy(client.JobPolicy{
		Ordered: true, MaxAttempts: 10, DeadLetterTopic: "texts.dead",
	}))
	if err != nil {
		return err
	}
	return w.Run(ctx, func(ctx context.Context, j *client.Job) error {
		if len(j.Key) == 0 {
			return client.Reject(errors.New("no number")) // goes straight to the dead-letter topic
		}
		fmt.Printf("%s to %s, attempt %d\n", j.Value, j.Key, j.Attempt)
		return nil // nil acknowledges; an error causes a retry
	})
}
