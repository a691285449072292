package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// ingest accepts a message and responds when it is committed.
func ingest(c *client.Client) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var in struct {
			Text
			Validity string // "30s"
		}
		err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 64<<10)).Decode(&in)
		valid, invalid := time.ParseDuration(in.Validity)
		topic := map[string]string{"": "texts-normal", "normal": "texts-normal", "high": "texts-high"}[in.Priority]
		if err != nil || invalid != nil || topic == "" || in.Recipient == "" || in.Sender == "" || in.Text.Text == "" {
			http.Error(w, "sender, recipient, text and validity (30s) are required, priority is normal or high", http.StatusBadRequest)
			return
		}
		if in.ID == "" {
			in.ID = rand.Text()
		}
		in.Expires = time.Now().Add(valid)
		ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
		defer cancel()
		at, err := publish(ctx, c, topic, in.Recipient, in.Text)
		var pe *client.PublishError
		switch {
		case err == nil:
			w.WriteHeader(http.StatusAccepted)
			_ = json.NewEncoder(w).Encode(map[string]any{"id": in.ID, "partition": at.Partition, "offset": at.Offset})
		case errors.As(err, &pe) && pe.Outcome == client.NotAppended:
			http.Error(w, err.Error(), http.StatusServiceUnavailable) // safe to send again
		default:
			http.Error(w, err.Error(), http.StatusGatewayTimeout) // the receipts will show whether it was delivered
		}
	}
}

// receipts serves the status of messages. It reads all existing receipts and then follows new ones.
func receipts(ctx context.Context, c *client.Client, addr string) error {
	var mu sync.RWMutex
	states := map[string]Receipt{}
	next := map[protocol.Partition]protocol.Offset{}
	read := func(opts ...client.ReaderOption) error {
		r, err := c.Reader(ctx, "text-receipts", opts...)
		if err != nil {
			return err
		}
		defer func() { _ = r.Close(ctx) }()
		for m, err := range r.Messages(ctx) {
			if err != nil {
				return err
			}
			var one Receipt
			_ = json.Unmarshal(m.Value, &one)
			mu.Lock()
			states[one.ID] = one
			mu.Unlock()
			next[m.Partition] = m.Offset + 1
		}
		return nil
	}
	if err := read(client.StopAtEnd()); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	go func() { cancel(read(client.StartAt(client.AtOffsets(next)))) }()
	return serve(ctx, addr, "GET /v1/messages/{id}", func(w http.ResponseWriter, q *http.Request) {
		mu.RLock()
		r, ok := states[q.PathValue("id")]
		mu.RUnlock()
		if !ok || r.Sender != q.URL.Query().Get("sender") {
			http.Error(w, "no such message, or it is under way", http.StatusNotFound)
			return
		}
		_ = json.NewEncoder(w).Encode(r)
	})
}

func serve(ctx context.Context, addr, pattern string, h http.HandlerFunc) error {
	mux := http.NewServeMux()
	mux.HandleFunc(pattern, h)
	s := &http.Server{Addr: addr, Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	defer context.AfterFunc(ctx, func() { _ = s.Shutdown(context.WithoutCancel(ctx)) })()
	return errors.Join(s.ListenAndServe(), context.Cause(ctx))
}
