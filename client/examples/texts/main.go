// Command texts is a gateway for text messages. It is an example of a program with several services:
//
//	texts ingest               accepts messages over HTTP and responds when they are committed
//	texts deliver NAME URL     sends them, with retries and in order for each recipient; run several
//	texts receipts             serves the status of a message over HTTP
//	texts charge DIR           writes one charging record for each message
//	texts monitor              prints how far the services are behind
//
// TRUNKLINE_CONTEXT names the file with the cluster's connection settings.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/trunkline/trunkline/client"
)

// Text is a record in the topics texts-high and texts-normal, keyed by recipient.
type Text struct {
	ID, Sender, Recipient, Text, Priority string
	Expires                               time.Time
}

// Receipt is a record in the topic text-receipts, keyed by message ID.
type Receipt struct {
	ID, Sender, Recipient string
	State                 string // delivered, dead, expired
	Tries                 int
	Time                  time.Time
}

var topics = []string{"texts-high", "texts-normal", "text-receipts", "text-dead"}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string) error {
	c, err := client.ConnectFromEnv(ctx, client.WithRequestTimeout(10*time.Second))
	if err != nil {
		return err
	}
	defer c.Close(ctx) // Close gets time to finish even if a signal has cancelled ctx
	for _, t := range topics {
		if _, err := c.Admin().EnsureTopic(ctx, t, client.TopicSpec{Partitions: 4}); err != nil {
			return err
		}
	}
	switch {
	case len(args) == 1 && args[0] == "ingest":
		return serve(ctx, "127.0.0.1:28080", "POST /v1/messages", ingest(c))
	case len(args) == 3 && args[0] == "deliver":
		return deliver(ctx, c, args[1], args[2])
	case len(args) == 1 && args[0] == "receipts":
		return receipts(ctx, c, "127.0.0.1:28082")
	case len(args) == 2 && args[0] == "charge":
		return charge(ctx, c, args[1])
	case len(args) == 1 && args[0] == "monitor":
		return monitor(ctx, c)
	}
	return errors.New("usage: texts ingest | deliver NAME URL | receipts | charge DIR | monitor")
}

func publish(ctx context.Context, c *client.Client, topic, key string, v any) (client.Receipt, error) {
	text, err := json.Marshal(v)
	if err != nil {
		return client.Receipt{}, err
	}
	return c.Publish(ctx, topic, client.Record{Key: []byte(key), Value: text})
}

// monitor prints the lag of the subscriptions every second.
func monitor(ctx context.Context, c *client.Client) error {
	for tick := time.Tick(time.Second); ctx.Err() == nil; <-tick {
		for _, t := range topics {
			lag, err := c.Admin().Lag(ctx, t)
			if err != nil {
				log.Print(err)
			}
			for _, s := range lag {
				log.Printf("%s %s: %d behind, %d partitions active", t, s.Subscription, s.Records, s.Active)
			}
		}
	}
	return nil
}
