package console

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/jsonrecord"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// maxBatchRecords bounds the records that one request publishes.
const maxBatchRecords = 10_000

// idempotencyHeader makes it safe to repeat a request that publishes.
const idempotencyHeader = "Idempotency-Key"

type receiptRow struct {
	Partition protocol.Partition `json:"partition"`
	Offset    protocol.Offset    `json:"offset"`
	ID        client.MessageID   `json:"id"`
}

// publish appends one record.
func publish(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	rec, err := parseBody(ctx, s, r, parseRecord)
	if err != nil {
		return nil, err
	}
	if keys := r.Header.Values(idempotencyHeader); len(keys) > 0 {
		result := s.client.PublishOnce(ctx, r.PathValue("topic"), keys[0], rec)[0]
		return receiptRow{result.Partition, result.Offset, result.ID()}, retryIfFull(result.Err)
	}
	receipt, err := s.client.Publish(ctx, r.PathValue("topic"), rec)
	if err != nil {
		return nil, retryIfFull(err)
	}
	return receiptRow{receipt.Partition, receipt.Offset, receipt.ID()}, nil
}

// retryIfFull gives a full partition the status 429, because HTTP clients do not retry a 400.
func retryIfFull(err error) error {
	if refused, ok := errors.AsType[*client.PublishError](err); !ok || refused.Outcome != client.NotAppended || !errors.Is(err, client.ErrLimitExceeded) {
		return err
	}
	_, p := problemOf(err)
	return &httpError{http.StatusTooManyRequests, p.Code, p.Error}
}

// parseRecord parses the usual form of a record only once, because parsing is most of what a large publish costs.
func parseRecord(body []byte) (client.Record, error) {
	rec, err := jsonrecord.Read(body)
	if err == nil {
		return rec, nil
	}
	var text json.RawMessage
	if err := decodeJSON(body, &text); err != nil {
		return rec, err
	}
	if err := jsonrecord.CheckSize(text); err != nil {
		return rec, badRequest{err}
	}
	if rec, err = jsonrecord.Read(withHeaderList(text)); err != nil {
		return rec, badRequest{err}
	}
	return rec, nil
}

func parseBatch(body []byte) ([]client.Record, error) {
	var form struct {
		Records []json.RawMessage `json:"records"`
	}
	if err := decodeJSON(body, &form); err != nil {
		return nil, err
	}
	if len(form.Records) == 0 || len(form.Records) > maxBatchRecords {
		return nil, badRequestf("records must have 1 to %d elements, not %d", maxBatchRecords, len(form.Records))
	}
	all := make([]client.Record, len(form.Records))
	for i, text := range form.Records {
		var err error
		if all[i], err = parseRecord(text); err != nil {
			return nil, badRequestf("nothing was published: records[%d]: %w", i, err)
		}
	}
	return all, nil
}

// withHeaderList converts headers that are a list, as the console shows them, to header_list. It leaves any other body to the parser.
func withHeaderList(body []byte) []byte {
	var fields map[string]json.RawMessage
	var list []map[string]json.RawMessage
	if json.Unmarshal(body, &fields) != nil || json.Unmarshal(fields["headers"], &list) != nil || fields["header_list"] != nil {
		return body
	}
	for _, h := range list {
		if h["name"] != nil && h["key"] == nil {
			h["key"] = h["name"]
			delete(h, "name")
		}
	}
	delete(fields, "headers")
	fields["header_list"], _ = json.Marshal(list) // what was just decoded can be encoded
	body, _ = json.Marshal(fields)
	return body
}

// batchResult has a result for each record of a batch, in the same order.
type batchResult struct {
	Results []publishResult `json:"results"`
}

type publishResult struct {
	Outcome string           `json:"outcome"` // published, refused or unknown
	ID      client.MessageID `json:"id,omitzero"`
	Error   string           `json:"error,omitempty"`
}

// batchError is the first failure in a batch, of which other records may have been published.
type batchError struct {
	error
	results []publishResult
}

func (e batchError) Unwrap() error { return e.error }

// withOutcome adds to the error of a response what the handler's own failure says about its effect. Programs take a
// status of 4xx without results to mean that nothing was published or settled.
func withOutcome(err, failure error) error {
	batch, isBatch := errors.AsType[batchError](failure)
	pe, ok := errors.AsType[*client.PublishError](failure)
	unknown := ok && pe.Outcome == client.Unknown || errors.Is(failure, client.ErrSettlementUnknown) ||
		slices.ContainsFunc(batch.results, func(r publishResult) bool { return r.Outcome == "unknown" })
	if status, p := problemOf(err); unknown && status < http.StatusInternalServerError {
		err = &httpError{http.StatusServiceUnavailable, p.Code, p.Error}
	}
	if isBatch {
		return batchError{err, batch.results}
	}
	return err
}

// publishBatch publishes nothing unless all records can be parsed.
func publishBatch(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	all, err := parseBody(ctx, s, r, parseBatch)
	if err != nil {
		return nil, err
	}
	var results client.PublishResults
	if keys := r.Header.Values(idempotencyHeader); len(keys) > 0 {
		results = s.client.PublishOnce(ctx, r.PathValue("topic"), keys[0], all...)
	} else {
		results = s.client.PublishAll(ctx, r.PathValue("topic"), all...)
	}
	rows := mapRows(results, func(r client.PublishResult) publishResult {
		if r.Err == nil {
			return publishResult{Outcome: "published", ID: r.ID()}
		}
		if pe, ok := errors.AsType[*client.PublishError](r.Err); ok && pe.Outcome == client.NotAppended {
			return publishResult{Outcome: "refused", Error: phrase.Error(r.Err)}
		}
		return publishResult{Outcome: "unknown", Error: phrase.Error(r.Err)}
	})
	if err := results.FirstErr(); err != nil {
		return nil, batchError{retryIfFull(err), rows}
	}
	return unaudited{batchResult{rows}}, nil
}
