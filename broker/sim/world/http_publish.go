package world

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
)

// httpResult is what a response says about one record.
type httpResult struct {
	Outcome string
	ID      client.MessageID
}

func (r httpResult) outcome() model.Outcome {
	return map[string]model.Outcome{"published": model.Accepted, "refused": model.Refused}[r.Outcome]
}

func placeOf(id client.MessageID) *model.Place {
	return &model.Place{Partition: int(id.Partition), Offset: int64(id.Offset)}
}

func (c *call) newHTTPRecord(i, sequence int) (*model.Message, object) {
	m, r := c.newRecord(c.topic, i, sequence)
	record := object{"key": m.Key, "value": string(r.Value), "receipt_to": r.ReceiptTo}
	if m.Delete {
		record = object{"key": m.Key, "no_value": true}
	}
	if m.Reference != "" {
		record["headers"] = object{referenceHeader: m.Reference}
	}
	if m.Due > 0 {
		record["deliver_at"] = r.DeliverAt
	}
	if m.Expires > 0 {
		record["expires_at"] = r.ExpiresAt
	}
	if m.ID%2 == 0 && max(m.Due, m.Expires) > 0 {
		record["timestamp"] = c.clockOf(c.record.App).now()
	} else {
		c.update(func() { m.Unstamped = true })
	}
	if c.Has("priority") {
		record["priority"] = c.Int("priority")
	}
	return m, record
}

// postRecords publishes one record alone, or several as a batch. It returns a result for each.
func (c *call) postRecords(idempotencyKey string, records ...object) ([]httpResult, error) {
	var answer struct {
		ID      client.MessageID
		Results []httpResult
	}
	path, body := "records", records[0]
	if len(records) > 1 {
		path, body = "records/batch", object{"records": records}
	}
	err := c.askHTTP(http.MethodPost, path, idempotencyKey, body, &answer)
	switch {
	case len(answer.Results) == len(records):
		return answer.Results, err
	case err == nil && len(records) == 1:
		return []httpResult{{"published", answer.ID}}, nil
	case c.refusedHTTP():
		return slices.Repeat([]httpResult{{Outcome: "refused"}}, len(records)), err
	}
	return make([]httpResult, len(records)), cmp.Or(err, fmt.Errorf("%w: the response lacks results", errWrong))
}

func (c *call) answerHTTP(m *model.Message, r httpResult) {
	if c.answer(r.outcome(), m); r.outcome() == model.Accepted {
		c.update(func() { m.Place = placeOf(r.ID) })
	}
}

// httpPublish sends one request. With repeat, it sends that again under the same idempotency key, unless it was refused.
func (c *call) httpPublish() error {
	sequence, key := c.unique(), ""
	count := c.messages()
	if c.config.Has("small-budgets") { // Such a broker closes the connection of a larger body.
		count = min(count, 5)
	}
	messages, records := make([]*model.Message, count), make([]object, count)
	for i := range messages {
		messages[i], records[i] = c.newHTTPRecord(i, sequence)
		c.update(func() { messages[i].Repeated = c.Has("repeat") })
	}
	if c.Has("repeat") {
		key = fmt.Sprint("request-", sequence)
	}
	first, firstErr := c.postRecords(key, records...)
	for i, m := range messages {
		c.answerHTTP(m, first[i])
	}
	if key == "" || c.refusedHTTP() || !c.pause("repeat") {
		return firstErr
	}
	if c.recreatedSince(c.record.From) {
		c.excuse(model.ForgottenKey)
		return firstErr
	}
	second, err := c.postRecords(key, records...)
	for i, m := range messages {
		repetition := model.Repetition{Span: model.Span{From: m.From, To: c.now()}, First: m.ID, Second: m.ID}
		if second[i].outcome() == model.Accepted {
			repetition.Place = placeOf(second[i].ID)
		}
		switch {
		case c.recreatedSince(c.record.From):
			c.excuse(model.ForgottenKey)
			c.answer(model.Unknown, m)
			c.update(func() { m.Place = nil })
			continue
		case first[i].outcome() != model.Accepted && second[i].outcome() != model.Refused:
			c.answerHTTP(m, second[i])
		}
		c.update(func() { c.history.Repetitions = append(c.history.Repetitions, repetition) })
	}
	return cmp.Or(err, firstErr)
}

// httpReuseKey makes the mistake of giving one idempotency key to two different records.
func (c *call) httpReuseKey() error {
	key := fmt.Sprint("request-", c.unique())
	m, record := c.newHTTPRecord(0, c.unique())
	first, err := c.postRecords(key, record)
	if c.answerHTTP(m, first[0]); err != nil {
		return err
	}
	other, record := c.newHTTPRecord(1, c.unique())
	second, err := c.postRecords(key, record)
	if err == nil && second[0].ID == first[0].ID { // The ID is not that of this message, so the answer says nothing about it.
		c.answer(model.Unknown, other)
		repetition := model.Repetition{Span: model.Span{From: m.From, To: c.now()}, First: m.ID, Second: other.ID, Place: placeOf(first[0].ID)}
		c.update(func() { c.history.Repetitions = append(c.history.Repetitions, repetition) })
		return nil
	}
	if c.answerHTTP(other, second[0]); c.refusedHTTP() {
		return nil
	}
	if err == nil && second[0].ID.Topic == first[0].ID.Topic && c.calmSince(m.From) {
		return fmt.Errorf("%w: the idempotency key was accepted for the messages %d and %d", errWrong, m.ID, other.ID)
	}
	return err
}
