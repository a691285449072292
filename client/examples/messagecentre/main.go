// Command messagecentre accepts text messages over HTTP and delivers them to phones, like the message centre of a
// telephone network. It demonstrates work queues: retries, ordering, priorities, expiry, parked keys for phones that
// are switched off, receipts, and a scheduled campaign (campaign.go).
//
//	POST /texts --> topic texts --> workers --> phones at home
//	                                 |  |
//	                                 |  +--> topic texts.abroad --> workers --> phones abroad
//	                                 v                                 |
//	GET /texts/ID <---------- topic receipts <-------------------------+
//	                                 |
//	                                 +--> billing --> topic charges
//
// Each delivered text is charged exactly once (billing.go). Rejected texts wait in the topic texts.dead. To try that,
// run with -barred, restart without it, and run `trunkline dead-letter resend texts.dead`.
//
// Any number of these processes may run at once, and any of them may die. TRUNKLINE_CONTEXT names the file with the
// cluster's connection settings.
//
//	go run ./client/examples/messagecentre -demo # sends some texts, checks their receipts, and exits
//	go run ./client/examples/messagecentre -demo -campaign 1000000
//	go run ./client/examples/messagecentre &
//	curl -d '{"account":"ada", "recipient":"+41791234567", "text":"hello", "validity":"1h"}' localhost:28080/texts
//	curl localhost:28080/texts/ID # use the ID that the previous command printed
//	trunkline read charges
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"log"
	"net"
	"os/signal"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
)

const (
	textsTopic   = "texts"        // the key is the recipient's number, the value the text
	abroadTopic  = "texts.abroad" // the texts to foreign numbers are forwarded here
	deadTopic    = "texts.dead"   // the rejected texts of both topics
	receiptTopic = "receipts"     // one record with the outcome of each finished text
	chargeTopic  = "charges"      // the key is the account, the value a Charge
	billing      = "billing"      // the subscription that turns receipts into charges
	delivery     = "delivery"     // the subscription whose workers share the texts
)

func main() {
	listen := flag.String("listen", "127.0.0.1:28080", "address of the HTTP server")
	seed := flag.Uint64("seed", 1, "decides when phones are off and the network fails")
	barred := flag.String("barred", "", "the network refuses the numbers that end with these digits")
	withDemo := flag.Bool("demo", false, "send some texts, check their receipts, and exit")
	campaignSize := flag.Int("campaign", minCampaign, "how many texts the demo's campaign has")
	flag.Parse()
	if *campaignSize < minCampaign {
		log.Fatalf("a campaign has at least %d texts", minCampaign)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *listen, *seed, *barred, *withDemo, *campaignSize); err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, listen string, seed uint64, barred string, withDemo bool, campaignSize int) error {
	c, err := client.ConnectFromEnv(ctx)
	if err != nil {
		return err
	}
	defer c.Close(ctx) // Close gets time to finish even if a signal has cancelled ctx
	for _, t := range []string{textsTopic, abroadTopic, deadTopic, receiptTopic, chargeTopic} {
		if _, err := c.Admin().EnsureTopic(ctx, t, client.TopicSpec{Partitions: 4}); err != nil {
			return err
		}
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", listen)
	if err != nil {
		return err
	}
	var s states
	phones := newFakeNetwork(seed, barred, func(number string) { wake(ctx, c, number) })
	all, ctx := errgroup.WithContext(ctx) // if one goroutine fails, all of them stop
	all.Go(func() error { return deliver(ctx, c, textsTopic, phones) })
	all.Go(func() error { return deliver(ctx, c, abroadTopic, phones) })
	all.Go(func() error { return bill(ctx, c) })
	all.Go(func() error { return s.followTexts(ctx, c) })
	all.Go(func() error { return s.followReceipts(ctx, c) })
	all.Go(func() error { return serve(ctx, listener, c, &s) })
	finished := errors.New("finished")
	if withDemo {
		all.Go(func() error {
			return cmp.Or(demo(ctx, c, "http://"+listener.Addr().String()+"/texts", campaignSize), finished)
		})
	}
	if err := all.Wait(); !errors.Is(err, finished) {
		return err
	}
	return nil
}
