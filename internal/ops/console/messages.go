package console

import (
	"context"
	"net/http"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/jsonrecord"
	"github.com/trunkline/trunkline/internal/xslices"
)

// messageView describes a message in each shared subscription of its topic.
type messageView struct {
	Statuses []jsonrecord.Status `json:"statuses"`
}

func showMessage(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	id, err := client.ParseMessageID(r.PathValue("id"))
	if err != nil {
		return nil, badRequest{err}
	}
	all, err := s.client.LookUpMessage(ctx, r.PathValue("topic"), id, client.InSubscription(r.FormValue("subscription")))
	return messageView{xslices.Map(all, jsonrecord.NewStatus)}, err
}

func cancelMessage(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var form struct {
		Subscription string `json:"subscription"`
	}
	id, err := decodeMessageChange(r, &form)
	if err != nil {
		return nil, err
	}
	return struct{}{}, s.client.CancelMessage(ctx, r.PathValue("topic"), id, client.InSubscription(form.Subscription))
}

func rescheduleMessage(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var form struct {
		Subscription string          `json:"subscription"`
		DeliverAt    jsonrecord.Time `json:"deliver_at"`
	}
	id, err := decodeMessageChange(r, &form)
	if err != nil {
		return nil, err
	}
	if form.DeliverAt.Unix() <= 0 {
		return nil, badRequestf("deliver_at must be a time like 2026-03-01T08:00:00Z")
	}
	return struct{}{}, s.client.RescheduleMessage(ctx, r.PathValue("topic"), id, form.DeliverAt.Time, client.InSubscription(form.Subscription))
}

// decodeMessageChange decodes the body of a request into form, and returns the ID in its path.
func decodeMessageChange(r *http.Request, form any) (client.MessageID, error) {
	id, err := client.ParseMessageID(r.PathValue("id"))
	if err != nil {
		return id, badRequest{err}
	}
	return id, decodeBody(r, form)
}
