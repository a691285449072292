package console

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// deadLetterTimeout ends a request that has made progress, so that a proxy does not time out and the user sees it.
const deadLetterTimeout = 8 * time.Second

// deadLetterForm resends or discards the dead letters that All, Groups or IDs select.
type deadLetterForm struct {
	Action   string             `json:"action"`
	All      bool               `json:"all"`
	Groups   []string           `json:"groups"`
	IDs      []client.MessageID `json:"ids"`
	Contains string             `json:"contains"`
	Scope    string             `json:"scope"` // of a listing; it excludes the dead letters that the user has not seen
	Limit    int                `json:"limit"` // the request ends after this many
}

type deadLetterResult struct {
	Done int  `json:"done"`
	More bool `json:"more"` // the time was up, so the request should be repeated
}

// selection returns the function that applies the form's conditions.
func (f *deadLetterForm) selection() (func(*client.DeadLetter) bool, error) {
	if f.All == (len(f.Groups)+len(f.IDs) > 0) {
		return nil, badRequestf("select dead letters either with all, or with groups and ids")
	}
	ends := map[protocol.TopicPartition]protocol.Offset{}
	var start client.MessageID
	offsets, encoded, _ := strings.Cut(f.Scope, ";")
	search, searchErr := hex.DecodeString(encoded)
	for i, text := range strings.Split(offsets, ",") {
		end, err := client.ParseMessageID(text)
		if cmp.Or(err, searchErr) != nil && f.Scope != "" {
			return nil, badRequestf("scope: pass the value from the listing unchanged")
		}
		if i == 0 {
			start = end
		} else {
			ends[protocol.TopicPartition{Topic: end.Topic, Partition: end.Partition}] = end.Offset
		}
	}
	named := map[string]bool{}
	for _, name := range append(xslices.Map(f.IDs, client.MessageID.String), f.Groups...) {
		named[name] = true
	}
	filter, searched := containing(f.Contains), containing(string(search))
	return func(d *client.DeadLetter) bool {
		id := d.ID()
		listed := f.Scope == "" || id.Offset < ends[protocol.TopicPartition{Topic: id.Topic, Partition: id.Partition}] &&
			(id.Partition != start.Partition || id.Offset >= start.Offset)
		return listed && (f.All || named[id.String()] || named[groupID(d)]) && filter.matches(&d.Message) && searched.matches(&d.Message)
	}, nil
}

func settleDeadLetters(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var f deadLetterForm
	if err := decodeBody(r, &f); err != nil {
		return nil, err
	}
	action, known := map[string]client.DeadLetterAction{"resend": client.DeadLetterResend, "discard": client.DeadLetterDiscard}[f.Action]
	if !known {
		return nil, badRequestf("action: %.40q is neither resend nor discard", f.Action)
	}
	if f.Limit < 0 {
		return nil, badRequestf("limit cannot be negative")
	}
	selects, err := f.selection()
	if err != nil {
		return nil, err
	}
	// The pass holds leases. If the user's leaving interrupted it, they would block the next pass until they expire.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 4*callTimeout)
	defer cancel()
	var out deadLetterResult
	topics := origins{s, map[string]origin{}}
	chosen, deadline := 0, time.Now().Add(deadLetterTimeout)
	out.Done, err = s.client.Admin().ProcessDeadLetters(ctx, r.PathValue("topic"), func(d *client.DeadLetter) (client.DeadLetterAction, error) {
		switch {
		case f.Limit > 0 && chosen == f.Limit:
			return client.DeadLetterStop, nil
		case chosen > 0 && time.Now().After(deadline):
			out.More = true
			return client.DeadLetterStop, nil
		case !selects(d) || action == client.DeadLetterResend && !topics.resendable(ctx, d):
			return client.DeadLetterKeep, nil
		case action == client.DeadLetterResend && topics.of(ctx, d.Topic).forbidden: // a broker would end the pass without releasing its leases
			return client.DeadLetterStop, protocol.Errorf(protocol.CodeForbidden, "resending needs the right to publish to %s", d.Topic)
		}
		chosen++
		return action, nil
	})
	if err != nil && out.Done > 0 {
		err = fmt.Errorf("%w (up to %s had been handled)", err, phrase.Plural(out.Done, "dead letter"))
	}
	return out, err
}
