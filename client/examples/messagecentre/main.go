// Command messagecentre takes text messages over HTTP and delivers them to phones, as the message centre of a telephone network does. It shows work
// queues: retries, order, priority, validity, phones that are switched off, receipts.
//
//	POST /texts --> topic texts --> shared subscription delivery --> phones
//	                                            |
//	GET /texts/ID <--- topic receipts <---------+
//
// The receipts are the charging records as well: see receipt.
//
// Any number of these processes may run at once, and any of them may die. TRUNKLINE_CONTEXT names the file that says how to reach the cluster.
//
//	go run ./client/examples/messagecentre &
//	curl -d '{"recipient":"+41791234567", "text":"hello", "validity":"1h", "priority":3}' localhost:28080/texts
//	curl localhost:28080/texts/ID # which the first one has printed
package main

import (
	"context"
	"flag"
	"log"
	"os/signal"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
)

const (
	textsTopic   = "texts"    // the key is the recipient's number, the value the text
	receiptTopic = "receipts" // one record for each text that has ended, which says how
	delivery     = "delivery" // the subscription whose workers share the texts
)

func main() {
	listen := flag.String("listen", "127.0.0.1:28080", "address of the HTTP server")
	seed := flag.Uint64("seed", 1, "decides when phones are off and the network fails")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *listen, *seed); err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, listen string, seed uint64) error {
	c, err := client.ConnectFromEnv(ctx)
	if err != nil {
		return err
	}
	defer c.Close(ctx) // a context that a signal has ended leaves it time to finish
	for _, t := range []string{textsTopic, receiptTopic} {
		if _, err := c.Admin().EnsureTopic(ctx, t, client.TopicSpec{Partitions: 4}); err != nil {
			return err
		}
	}
	var s states
	phones := newFakeNetwork(seed, func(number string) { wake(ctx, c, number) })
	all, ctx := errgroup.WithContext(ctx) // what ends one ends all
	all.Go(func() error { return deliver(ctx, c, phones) })
	all.Go(func() error { return s.followTexts(ctx, c) })
	all.Go(func() error { return s.followReceipts(ctx, c) })
	all.Go(func() error { return serve(ctx, listen, c, &s) })
	return all.Wait()
}
