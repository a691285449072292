package console

import (
	"context"
	"net/http"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/jsonrecord"
	"github.com/trunkline/trunkline/internal/timetext"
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

// traceList has the traces of the messages that a request has found.
type traceList struct {
	Traces []jsonrecord.Trace `json:"traces"`
}

func traceMessages(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	topic, in, params := r.PathValue("topic"), client.InSubscription(r.FormValue("subscription")), r.URL.Query()
	hasTimes := params.Has("since") || params.Has("until")
	if params.Has("id") == params.Has("key") || params.Has("id") && hasTimes {
		return nil, badRequestf("give either id, or key with since and until if you know the time")
	}
	if params.Has("id") {
		id, err := client.ParseMessageID(params.Get("id"))
		if err != nil {
			return nil, badRequest{err}
		}
		t, err := s.client.TraceMessage(ctx, topic, id, in)
		return traceList{[]jsonrecord.Trace{jsonrecord.NewTrace(t)}}, err
	}
	since, err := timeParam(r, "since")
	if err != nil {
		return nil, err
	}
	until, err := timeParam(r, "until")
	if err != nil {
		return nil, err
	}
	all, err := s.client.TraceKey(ctx, topic, params.Get("key"), since, until, in)
	return traceList{append([]jsonrecord.Trace{}, xslices.Map(all, jsonrecord.NewTrace)...)}, err
}

// timeParam returns the zero time if the request lacks the parameter.
func timeParam(r *http.Request, name string) (time.Time, error) {
	if r.FormValue(name) == "" {
		return time.Time{}, nil
	}
	t, err := timetext.ParseTime(r.FormValue(name), nil)
	if err != nil {
		return t, badRequestf("%s must be a time like 2026-03-01T08:00:00Z", name)
	}
	return t, nil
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
