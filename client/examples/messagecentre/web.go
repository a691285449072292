package main

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"regexp"
	"time"

	"github.com/trunkline/trunkline/client"
)

var phoneNumber = regexp.MustCompile(`^\+[0-9]{7,15}$`)

func serve(ctx context.Context, listener net.Listener, c *client.Client, s *states) error {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /texts", func(w http.ResponseWriter, r *http.Request) { accept(w, r, c, s) })
	mux.HandleFunc("GET /texts/{id}", func(w http.ResponseWriter, r *http.Request) {
		state, ok := s.known.Load(r.PathValue("id"))
		if !ok {
			http.Error(w, "no such text", http.StatusNotFound)
			return
		}
		answer(w, http.StatusOK, state)
	})
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	stopped := make(chan error, 1)
	defer context.AfterFunc(ctx, func() { stopped <- server.Shutdown(context.WithoutCancel(ctx)) })()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return <-stopped // wait until the last request has been answered
}

// accept responds once a majority of the brokers has stored the text.
func accept(w http.ResponseWriter, r *http.Request, c *client.Client, s *states) {
	in := struct {
		Account, Recipient, Text, Validity string
		Priority                           uint8 // 0, the most urgent, to 31
	}{Priority: 16}
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 64<<10)).Decode(&in)
	validity, invalid := time.ParseDuration(in.Validity)
	complete := in.Account != "" && in.Text != "" && phoneNumber.MatchString(in.Recipient)
	if err != nil || invalid != nil || validity <= 0 || in.Priority > 31 || !complete {
		http.Error(w, `give recipient ("+41791234567"), account, text, validity ("1h") and, if you like, priority (0 to 31)`, http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), 10*time.Second)
	defer cancel()
	at, err := c.Publish(ctx, textsTopic, client.Record{
		Key: []byte(in.Recipient), Value: []byte(in.Text), Headers: []client.Header{{Key: accountHeader, Value: []byte(in.Account)}},
		ExpiresAt: time.Now().Add(validity), Priority: client.AtPriority(in.Priority), ReceiptTo: receiptTopic,
	})
	var pe *client.PublishError
	switch {
	case err == nil:
		id := at.ID().String()
		s.accepted(id)
		answer(w, http.StatusAccepted, map[string]string{"id": id})
	case errors.As(err, &pe) && pe.Outcome == client.NotAppended:
		http.Error(w, err.Error(), http.StatusServiceUnavailable) // safe to send again
	default:
		http.Error(w, err.Error(), http.StatusGatewayTimeout) // the text may still be delivered
	}
}

func answer(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // fails only if the caller has disconnected
}
