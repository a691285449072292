package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
)

// demo posts single texts to the centre at url while a campaign runs.
func demo(ctx context.Context, c *client.Client, url string, campaignSize int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute+time.Duration(campaignSize)*time.Millisecond)
	defer cancel()
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error { return postTexts(ctx, c, url) })
	both.Go(func() error { return runCampaign(ctx, c, campaignSize) })
	if err := both.Wait(); err != nil {
		return err
	}
	fmt.Println("ok: each text was delivered, rejected, expired or cancelled, as its receipt says")
	return nil
}

// postTexts posts texts, and checks that each gets one receipt with the right outcome.
func postTexts(ctx context.Context, c *client.Client, url string) error {
	receipts, err := c.Reader(ctx, receiptTopic, client.StartAt(client.Latest()))
	if err != nil {
		return err
	}
	want := make(map[string]string) // the outcome, by ID
	for n := range 24 {
		number, validity, outcome := fmt.Sprintf("+417900000%02d", n%6), "1h", "done"
		switch n % 8 {
		case 3:
			number, outcome = "+0123456789", "rejected"
		case 7:
			validity, outcome = "1us", "expired"
		}
		id, err := postText(ctx, url, fmt.Sprintf(`{"account":"demo","recipient":%q,"text":"text %d","validity":%q}`, number, n, validity))
		if err != nil {
			return err
		}
		want[id] = outcome
		time.Sleep(50 * time.Millisecond) // until the next customer writes
	}
	for seen := make(map[string]bool); len(seen) < len(want); {
		m, err := receipts.Receive(ctx)
		if err != nil {
			return fmt.Errorf("%d texts have no receipt: %w", len(want)-len(seen), err)
		}
		switch id, s := receipt(m); {
		case want[id] == "": // somebody else's text
		case seen[id]:
			return fmt.Errorf("text %s has a second receipt", id)
		case s.State != want[id]:
			return fmt.Errorf("text %s is %s instead of %s", id, s.State, want[id])
		default:
			seen[id] = true
		}
	}
	return nil
}

func postText(ctx context.Context, url, text string) (id string, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(text))
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusAccepted {
		return "", fmt.Errorf("post %s: %s", text, resp.Status)
	}
	var accepted struct{ ID string }
	err = json.NewDecoder(resp.Body).Decode(&accepted)
	return accepted.ID, err
}
