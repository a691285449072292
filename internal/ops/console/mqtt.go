package console

import (
	"context"
	"net/http"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/jsonsession"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

// IDs of MQTT sessions are never part of a path, because browsers and proxies rewrite a path with an ID like "..".

var sessionFilters = map[string]client.SessionFilter{"": client.AllSessions, "connected": client.ConnectedSessions, "offline": client.OfflineSessions}

func listMQTTSessions(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	filter, known := sessionFilters[r.FormValue("state")]
	if !known {
		return nil, badRequestf("state must be connected or offline")
	}
	from, err := phrase.UnescapeID(r.FormValue("resume"))
	if err != nil {
		return nil, badRequestf("resume: %w", err)
	}
	prefix, err := phrase.UnescapeID(r.FormValue("prefix"))
	if err != nil {
		return nil, badRequestf("prefix: %w", err)
	}
	page, err := s.client.Admin().Sessions(ctx, client.SessionQuery{Prefix: prefix, From: from, Filter: filter, Limit: pageSize})
	return jsonsession.NewList(page), err
}

func showMQTTSession(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	id, err := parseID(r.FormValue("id"))
	if err != nil {
		return nil, err
	}
	d, err := s.client.Admin().DescribeSession(ctx, id)
	if err != nil {
		return nil, err
	}
	return jsonsession.NewDetails(d), nil
}

func deleteMQTTSession(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var form struct {
		ID          string `json:"id"`
		DiscardWill bool   `json:"discard_will"`
	}
	if err := decodeBody(r, &form); err != nil {
		return nil, err
	}
	id, err := parseID(form.ID)
	if err != nil {
		return nil, err
	}
	return struct{}{}, s.client.Admin().DeleteSession(ctx, id, client.DeleteSessionOptions{DiscardWill: form.DiscardWill})
}
