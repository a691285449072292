package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client"
)

const maxTries = 5

// deliver sends messages to a phone network. Run shares them with the other workers and preserves the order for each
// recipient, because that is the key. It lets running handlers finish when this worker stops or another one joins.
func deliver(ctx context.Context, c *client.Client, name, network string) error {
	var errs [2]error
	var wg sync.WaitGroup
	for i, t := range topics[:2] {
		s, err := c.Subscribe(ctx, t, "deliver", client.WithConsumerName(name), client.WithPartitionConcurrency(64))
		if err != nil {
			return err
		}
		wg.Go(func() {
			errs[i] = s.Run(ctx, func(ctx context.Context, m *client.Message) error { return deliverOne(ctx, c, network, m) })
		})
	}
	wg.Wait()
	return errors.Join(errs[:]...)
}

// deliverOne processes one message until it has a final outcome.
func deliverOne(ctx context.Context, c *client.Client, network string, m *client.Message) error {
	var t Text
	if err := json.Unmarshal(m.Value, &t); err != nil {
		return bury(ctx, c, m, err)
	}
	r := Receipt{ID: t.ID, Sender: t.Sender, Recipient: t.Recipient}
	for delay := 200 * time.Millisecond; r.State == ""; delay *= 2 {
		if time.Now().After(t.Expires) {
			r.State = "expired"
			break
		}
		err := send(ctx, network, m.Value)
		r.Tries++
		switch {
		case err == nil:
			r.State = "delivered"
		case r.Tries == maxTries:
			r.State = "dead"
			if err := bury(ctx, c, m, err); err != nil {
				return err
			}
		default:
			select {
			case <-time.After(delay):
			case <-ctx.Done():
				return ctx.Err() // the message will be redelivered
			}
		}
	}
	r.Time = time.Now().UTC()
	_, err := publish(ctx, c, "text-receipts", r.ID, r)
	return err
}

// bury stores an undeliverable message together with the reason.
func bury(ctx context.Context, c *client.Client, m *client.Message, why error) error {
	reason := []client.Header{{Key: "reason", Value: []byte(why.Error())}}
	_, err := c.Publish(ctx, "text-dead", client.Record{Key: m.Key, Value: m.Value, Headers: reason})
	return err
}

func send(ctx context.Context, network string, text []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, network, bytes.NewReader(text))
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return nil
}
