package backend

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/internal/keyscope"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// refusedPrefix replaces attr.Prefix in the name of a header that its publisher had no right to set.
const refusedPrefix = attr.Prefix + "refused-"

// maySetHeader reports whether a publisher may set a header.
func maySetHeader(r *access.Rights, h batch.HeaderField) bool {
	roles := attr.RolesFor(h.Key)
	return roles == nil || slices.ContainsFunc(roles, func(role protocol.Role) bool { return r.May(role, string(h.Value), "") })
}

// mayAskForReply reports whether a header names a reply topic on which the publisher may read the reply to its record.
func mayAskForReply(r *access.Rights, h batch.HeaderField, all []batch.HeaderField) bool {
	if h.Key != attr.ReplyTo {
		return false
	}
	scope := r.Scope(keyscope.Use{Role: protocol.RoleConsume, Topic: string(h.Value)})
	return scope != nil && scope.HasReply(all)
}

// vetHeaders returns the batch with the headers renamed that the client may not set, and with its identity on the records that ask for a
// receipt. Refusing the batch instead would fail its other records, and end a named producer that only passes on what it has received.
func (p *Principal) vetHeaders(who *access.Caller, tp protocol.TopicPartition, it *batch.Iterator, b []byte, timestamp int64) ([]byte, error) {
	v := headerVetter{who: who}
	b, err := v.batch(it, b, p.b.cfg.MaxBatchBytes, timestamp)
	if h := v.refused; h.Key != "" {
		p.audit("publish", h.Key, protocol.Errorf(protocol.CodeForbidden, "the header is ignored: the client lacks the right on the topic %.255q, or the record has too many headers", h.Value))
	}
	if report := p.b.cfg.Queue.OnReceiptsDropped; report != nil && err == nil && v.receipts > 0 {
		report(tp, "", v.receipts, fmt.Sprintf("topic %.255q: publisher %s has no right on it, or the record has too many headers", v.receiptTo, who.Identity))
	}
	return b, err
}

// headerVetter checks the record headers of one batch.
type headerVetter struct {
	who     *access.Caller
	changed bool
	refused batch.HeaderField // the last one

	receipts  int    // requests for a receipt that were refused
	receiptTo string // the topic of the last one
}

// batch is [rewriteRecords], but does not decode the records if none of them can need a change.
func (v *headerVetter) batch(it *batch.Iterator, b []byte, maxBytes int, timestamp int64) ([]byte, error) {
	if timestamp == 0 && !it.Contains(attr.Prefix) {
		return b, nil
	}
	return rewriteRecords(it, b, maxBytes, timestamp, v)
}

// refuse renames a header, so that neither brokers nor consumers act on it.
func (v *headerVetter) refuse(h *batch.HeaderField) {
	v.refused = batch.HeaderField{Key: h.Key, Value: slices.Clone(h.Value)} // it outlives the buffer
	if h.Key == attr.ReceiptTo {
		v.receipts, v.receiptTo = v.receipts+1, string(h.Value)
	}
	v.changed, h.Key = true, refusedPrefix+strings.TrimPrefix(h.Key, attr.Prefix)
}

func (v *headerVetter) headers(all []batch.HeaderField) []batch.HeaderField {
	var receipts []func(*access.Rights) bool
	for i, h := range all {
		if !maySetHeader(v.who.Rights, h) && !mayAskForReply(v.who.Rights, h, all) {
			v.refuse(&all[i])
		}
		if all[i].Key == attr.ReceiptTo || all[i].Key == attr.OriginReceiptTo {
			receipts = append(receipts, func(r *access.Rights) bool { return mayReceive(r, string(h.Value)) })
		}
	}
	if len(receipts) == 0 {
		return all
	}
	v.changed = true
	all = slices.DeleteFunc(all, func(h batch.HeaderField) bool { return h.Key == attr.Publisher })
	if len(all) >= protocol.MaxRecordHeaders { // there is no room for the identity, and the other records must not fail
		for i, h := range all {
			if h.Key == attr.ReceiptTo || h.Key == attr.OriginReceiptTo {
				v.refuse(&all[i])
			}
		}
		return all
	}
	return append(all, batch.HeaderField{Key: attr.Publisher, Value: []byte(v.who.PrincipalFor(receipts...))})
}
