package main

import (
	"bytes"
	"context"
	"encoding/csv"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/client"
)

// charge writes one row for each finished message. The file is the source of truth, not the acknowledgements: a process
// that dies between writing and acknowledging receives the receipts again and recognises their messages.
func charge(ctx context.Context, c *client.Client, dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, "charges.csv"), os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	charged, err := written(f)
	if err != nil {
		return err
	}
	s, err := c.Subscribe(ctx, "text-receipts", "charge", client.WithConsumerName("charge"))
	if err != nil {
		return err
	}
	for {
		messages, err := s.Fetch(ctx, 500)
		if err != nil {
			return err
		}
		w := csv.NewWriter(f)
		for _, m := range messages {
			var r Receipt
			if err := json.Unmarshal(m.Value, &r); err != nil {
				return err
			}
			if !charged[r.ID] {
				charged[r.ID] = true
				_ = w.Write([]string{r.ID, r.Sender, r.Recipient, r.State, strconv.Itoa(r.Tries), r.Time.Format(time.RFC3339Nano)})
			}
		}
		w.Flush()
		if err := errors.Join(w.Error(), f.Sync(), s.Ack(messages...)); err != nil {
			return err
		}
	}
}

// written returns the messages in the file and truncates a torn last row.
func written(f *os.File) (map[string]bool, error) {
	text, err := io.ReadAll(f)
	if err != nil {
		return nil, err
	}
	text = text[:bytes.LastIndexByte(text, '\n')+1]
	if err := f.Truncate(int64(len(text))); err != nil {
		return nil, err
	}
	rows, err := csv.NewReader(bytes.NewReader(text)).ReadAll()
	charged := make(map[string]bool, len(rows))
	for _, r := range rows {
		charged[r[0]] = true
	}
	return charged, err
}
