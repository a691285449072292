package backend

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/clocks"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/keyscope"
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

// mayAskForReply reports whether a header names a reply topic on which the publisher may read the reply to its record,
// or could write that reply itself, as a service that passes requests on does. Without this check, a client that can
// read requests could repeat the correlation ID of one, and so make the service answer that caller as it chooses.
func mayAskForReply(r *access.Rights, h batch.HeaderField, all []batch.HeaderField) bool {
	if h.Key != attr.ReplyTo {
		return false
	}
	topic := string(h.Value)
	if r.IsReplyTopic(topic) && r.May(protocol.RolePublish, topic, "") {
		return true
	}
	scope := r.Scope(keyscope.Use{Role: protocol.RoleConsume, Topic: topic})
	return scope != nil && scope.HasReply(all)
}

// vetHeaders returns the batch with the headers that are to be stored:
//
//   - A header that the client may not set is renamed. Refusing the batch instead would fail its other records, and end
//     a named producer that only passes on what it has received. A job is refused all the same; see [jobRules].
//   - A record that is scheduled or asks for a receipt gets the client's identity.
//   - Every record gets a priority that the identity allows.
func (pr *Producer) vetHeaders(v headerVetter, it *batch.Iterator, b []byte, timestamp int64) ([]byte, error) {
	p := pr.p
	v.topic, v.table = p.b.topic(pr.tp.Topic).Name, p.b.tables.Table()
	b, err := v.batch(it, b, pr.MaxBatchBytes(), timestamp)
	p.auditVetting(&v)
	if report := p.b.cfg.Queue.OnReceiptsDropped; report != nil && err == nil && v.receipts > 0 {
		report(pr.tp, "", v.receipts, fmt.Sprintf("topic %.255q: publisher %s has no right on it, or the record has too many headers", v.receiptTo, v.who.Identity))
	}
	return b, err
}

// auditVetting records the headers that a vetter has refused or lowered.
func (p *Principal) auditVetting(v *headerVetter) {
	if h := v.refused; h.Key != "" {
		p.audit("publish", h.Key, protocol.Errorf(protocol.CodeForbidden, "the header is ignored: the client lacks the right on the topic %.255q, or the record has too many headers", h.Value))
	}
	if v.lowered {
		p.audit("publish", attr.Priority, protocol.Errorf(protocol.CodeForbidden, "the priority is lowered to %d, the most urgent that the client may use",
			v.priorities.MostUrgent))
	}
}

// headerVetter checks the record headers of one batch.
type headerVetter struct {
	who        *access.Caller
	table      *access.Table
	topic      string
	priorities access.Priorities
	clocks     clocks.Pair
	sentAt     int64     // by the publisher's clock; 0 if the records have their own timestamps
	jobs       *jobRules // nil for records that are only passed on, as by brokers and imports

	changed bool
	lowered bool              // a record claimed too urgent a priority
	refused batch.HeaderField // the last one

	receipts  int    // requests for a receipt that were refused
	receiptTo string // the topic of the last one
}

// batch is [rewriteRecords], but does not decode the records if none of them can need a change.
func (v *headerVetter) batch(it *batch.Iterator, b []byte, maxBytes int, timestamp int64) ([]byte, error) {
	if timestamp == 0 && v.priorities.Default == attr.DefaultPriority && !it.Contains(attr.Prefix) {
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

// record gives a record the headers with which it is stored. It has the given index in its batch.
func (v *headerVetter) record(r *batch.Record, index int32) (err error) {
	if !v.jobs.applyTo(r) {
		v.shiftTimes(r)
	} else if err := v.admitJob(r); err != nil {
		return &jobError{err, index}
	}
	r.Headers, err = v.headers(r.Headers)
	return err
}

// headers returns the headers with which a record is stored. It may modify all.
func (v *headerVetter) headers(all []batch.HeaderField) ([]batch.HeaderField, error) {
	all, err := v.prioritise(all)
	if err != nil || v.who.Rights.All() {
		return all, err
	}
	return v.checkTopics(all), nil
}

// shiftTimes converts a record's delivery and expiry times to the steady clock, if that differs from the publisher's.
func (v *headerVetter) shiftTimes(r *batch.Record) {
	if deliver, expires := v.shiftsOf(r); deliver != 0 || expires != 0 {
		v.changed, r.Headers = true, attr.WithShift(r.Headers, deliver, expires)
	}
}

func (v *headerVetter) shiftsOf(r *batch.Record) (deliver, expires int64) {
	if v.clocks.Offset() == 0 || v.clocks.MatchesSteady(cmp.Or(v.sentAt, r.Timestamp)) {
		return 0, 0
	}
	a := attr.Parse(r.Headers)
	return v.clocks.Shift(a.DeliverAt), v.clocks.Shift(a.ExpiresAt)
}

// prioritise lowers a priority that is too urgent, and adds the default to a record without one. The result is stored,
// so that it orders the record in every work queue, whatever becomes of the identity.
func (v *headerVetter) prioritise(all []batch.HeaderField) ([]batch.HeaderField, error) {
	if attr.LowerPriorities(all, v.priorities.MostUrgent) {
		v.changed, v.lowered = true, true
	}
	switch {
	case v.priorities.Default == attr.DefaultPriority || attr.HasPriority(all):
	case len(all) < protocol.MaxRecordHeaders:
		v.changed, all = true, append(all, attr.PriorityHeader(v.priorities.Default))
	case v.priorities.MostUrgent > attr.DefaultPriority: // without the header, the record would be too urgent
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "a record has %d headers, which leaves no room for the priority of %s",
			len(all), v.who.Identity)
	}
	return all, nil
}

// checkTopics refuses the headers that name a topic on which the client has no right, and records who schedules a
// record or asks for a receipt.
func (v *headerVetter) checkTopics(all []batch.HeaderField) []batch.HeaderField {
	var needs []func(*access.Rights) bool
	for i, h := range all {
		if !maySetHeader(v.who.Rights, h) && !mayAskForReply(v.who.Rights, h, all) {
			v.refuse(&all[i])
		}
		if all[i].Key == attr.ReceiptTo || all[i].Key == attr.OriginReceiptTo {
			needs = append(needs, func(r *access.Rights) bool { return v.table.MayReceive(r, string(h.Value)) })
		}
	}
	if len(needs) == 0 && slices.ContainsFunc(all, func(h batch.HeaderField) bool { return h.Key == attr.DeliverAt }) {
		needs = append(needs, hasRole(protocol.RolePublish, v.topic, "")) // so that the publisher can cancel it
	}
	if len(needs) == 0 {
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
	return append(all, batch.HeaderField{Key: attr.Publisher, Value: []byte(v.who.PrincipalFor(needs...))})
}
