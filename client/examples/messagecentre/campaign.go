package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
)

const (
	campaignTopic    = "campaign.texts"
	campaignReceipts = "campaign.receipts"
	minCampaign      = 1000
	loginCodes       = 100
	networkLines     = 64 // texts that the network takes at once
)

var advertising, urgent = client.AtPriority(31), client.AtPriority(0)

// campaign schedules texts, cancels every tenth, and sends login codes while the rest are going out.
type campaign struct {
	c    *client.Client
	size int
	want map[string]string // the outcome that each receipt must have, by ID

	underWay       chan struct{} // closed when a tenth of the texts have been sent
	codesPublished chan struct{} // closed when the login codes are in the queue
	sent           atomic.Int64  // texts of the campaign
	sentBeforeCode atomic.Int64  // those that were sent before the latest login code
}

// runCampaign runs a campaign of the given size, and checks its outcome.
func runCampaign(ctx context.Context, c *client.Client, size int) error {
	k := &campaign{
		c: c, size: size, want: make(map[string]string, size), underWay: make(chan struct{}), codesPublished: make(chan struct{}),
	}
	if err := k.createQueue(ctx); err != nil {
		return err
	}
	due := time.Now().Add(time.Second + time.Duration(size)*20*time.Microsecond)
	ids, err := k.publish(ctx, size, client.Record{Value: []byte("Happy New Year!"), Priority: advertising, DeliverAt: due})
	if err != nil {
		return err
	}
	fmt.Printf("campaign: %d texts are scheduled for %s\n", size, due.Format(time.TimeOnly))
	if err := k.cancelEveryTenth(ctx, ids); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	all, ctx := errgroup.WithContext(ctx)
	all.Go(func() error { return k.deliver(ctx) })
	all.Go(func() error {
		defer stop()
		return k.overtake(ctx)
	})
	return all.Wait()
}

// createQueue replaces the topics of the previous run.
func (k *campaign) createQueue(ctx context.Context) error {
	for topic, spec := range map[string]client.TopicSpec{campaignTopic: {Partitions: 8}, campaignReceipts: {Partitions: 4}} {
		if err := k.c.Admin().DeleteTopic(ctx, topic); err != nil && !errors.Is(err, client.ErrTopicNotFound) {
			return err
		}
		if _, err := k.c.Admin().EnsureTopic(ctx, topic, spec); err != nil {
			return err
		}
	}
	// Only a subscription can cancel a message. The first worker creates it, and with Latest waits until every
	// partition has it.
	w, err := k.c.Worker(ctx, campaignTopic, delivery, client.StartAt(client.Latest()))
	if err != nil {
		return err
	}
	return w.Close(ctx)
}

// publish sends a text to n phones, and returns the IDs by which the messages can be cancelled.
func (k *campaign) publish(ctx context.Context, n int, text client.Record) (ids []client.MessageID, err error) {
	p, err := k.c.Producer(ctx, campaignTopic)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, p.Close(ctx)) }()
	text.ReceiptTo = campaignReceipts
	for len(ids) < n {
		texts := slices.Repeat([]client.Record{text}, min(n-len(ids), 10_000))
		for i := range texts {
			texts[i].Key = fmt.Appendf(nil, "+4178%07d", len(ids)+i)
		}
		for _, r := range p.PublishAll(ctx, texts...) {
			if r.Err != nil {
				return nil, r.Err
			}
			ids = append(ids, r.Receipt.ID())
			k.want[r.Receipt.ID().String()] = client.OutcomeDone
		}
	}
	return ids, nil
}

// cancelEveryTenth withdraws the texts of the customers who have opted out.
func (k *campaign) cancelEveryTenth(ctx context.Context, ids []client.MessageID) error {
	var optedOut []client.MessageID
	for i := 0; i < len(ids); i += 10 {
		optedOut = append(optedOut, ids[i])
	}
	statuses, err := k.c.CancelMessages(ctx, campaignTopic, optedOut)
	if err != nil {
		return err
	}
	for _, s := range statuses {
		if s.Err != nil { // it would be ErrTooLate if a worker had the text already
			return fmt.Errorf("cancel %s: %w", s.ID, s.Err)
		}
		k.want[s.ID.String()] = client.OutcomeCancelled
	}
	fmt.Printf("campaign: %d texts are cancelled\n", len(statuses))
	return nil
}

// deliver stands for a network that needs at least two seconds for the campaign, and takes at most 20,000 texts a
// second.
func (k *campaign) deliver(ctx context.Context) error {
	w, err := k.c.Worker(ctx, campaignTopic, delivery, client.WithConcurrency(networkLines))
	if err != nil {
		return err
	}
	return w.Run(ctx, func(_ context.Context, j *client.Job) error {
		if j.Priority == urgent {
			k.sentBeforeCode.Store(k.sent.Load())
		} else if n := k.sent.Add(1); n == int64(k.size/10) {
			close(k.underWay)
		} else if n > int64(k.size/4) { // a small campaign could otherwise end before the codes are published
			select {
			case <-k.codesPublished:
			case <-ctx.Done():
			}
		}
		time.Sleep(networkLines * time.Second / time.Duration(min(k.size/2, 20_000)))
		return nil
	})
}

// overtake publishes login codes behind the campaign, and checks that they do not wait for it.
func (k *campaign) overtake(ctx context.Context) error {
	select {
	case <-k.underWay:
	case <-ctx.Done():
		return ctx.Err()
	}
	if _, err := k.publish(ctx, loginCodes, client.Record{Value: []byte("Your code is 4711"), Priority: urgent}); err != nil {
		return err
	}
	sentAtLogin := k.sent.Load()
	close(k.codesPublished)
	if err := k.checkReceipts(ctx); err != nil {
		return err
	}
	overtaken := k.sent.Load() - k.sentBeforeCode.Load()
	if overtaken == 0 {
		return errors.New("a login code waited for the whole campaign")
	}
	fmt.Printf("campaign: %d login codes waited for %d texts, and overtook %d\n", loginCodes, max(0, k.sentBeforeCode.Load()-sentAtLogin), overtaken)
	return nil
}

// checkReceipts waits until every message has one receipt with the right outcome.
func (k *campaign) checkReceipts(ctx context.Context) error {
	receipts, err := k.c.Reader(ctx, campaignReceipts)
	if err != nil {
		return err
	}
	count := make(map[string]int)
	for len(k.want) > 0 {
		m, err := receipts.Receive(ctx)
		if err != nil {
			return fmt.Errorf("%d texts have no receipt: %w", len(k.want), err)
		}
		id, s := receipt(m)
		if s.State != k.want[id] {
			return fmt.Errorf("text %s has the unexpected or repeated receipt %q", id, s.State)
		}
		delete(k.want, id)
		count[s.State]++
	}
	fmt.Printf("campaign: the receipts say %d done and %d cancelled\n", count[client.OutcomeDone], count[client.OutcomeCancelled])
	return nil
}
