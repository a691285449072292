package native

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/internal/queue"
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// refusedPrefix replaces attr.Prefix in the name of a header that its publisher had no right to set.
const refusedPrefix = attr.Prefix + "refused-"

// unpacking bounds the batches that are being inspected. Each may take protocol.MaxBatchBytesLimit of memory.
var unpacking = make(chan struct{}, runtime.GOMAXPROCS(0))

// unpacked has the buffers for that.
var unpacked = sync.Pool{New: func() any { return new([]byte) }}

// mayAppend refuses the audit topic to everybody but the brokers.
func (s *Server) mayAppend(identity, topic string) error {
	if topic == "" || topic != s.cfg.AuditTopic || identity == access.Brokers || !s.book.Table().Strict {
		return nil
	}
	return protocol.Errorf(protocol.CodeForbidden, "only brokers write to the audit topic %s", topic)
}

// principal returns whom to record for later writes that need some rights of the client, "" for none. Strict mode implies a level at which
// all brokers can read it.
func (c *conn) principal(needs ...func(*access.Rights) bool) string {
	if who := c.who.Load(); who.Identity != access.Anybody && c.srv.book.Table().Strict {
		return who.PrincipalFor(needs...)
	}
	return ""
}

// hasRole returns the check for a role on a topic.
func hasRole(role protocol.Role, topic, subscription string) func(*access.Rights) bool {
	return func(r *access.Rights) bool { return r.May(role, topic, subscription) }
}

// authorize decides on every dead letter, receipt and forward, by the rights and the quota that its identity has now.
func (s *Server) authorize(w queue.PublishRequest) (queue.Quota, error) {
	if err := s.mayAppend(w.Identity, w.To); err != nil {
		return queue.Quota{}, err
	}
	t := s.book.Table()
	if w.Identity == "" || !t.Strict {
		return queue.Quota{}, nil
	}
	refuse := func(format string, args ...any) (queue.Quota, error) {
		return queue.Quota{}, protocol.Errorf(protocol.CodeForbidden, "they are written on behalf of %s, %s", w.Identity, fmt.Sprintf(format, args...))
	}
	principal := w.Identity
	if w.Kind == state.DeadLetter && t.On { // a policy covers future messages, so it must not outlast its author's access
		if principal = t.Unexpired(principal, s.cfg.Now()); principal == "" {
			return refuse("whose credentials have expired")
		}
	}
	who, err := s.gate.Admit(access.Relayed(principal))
	switch {
	case err != nil && t.On && w.Kind == state.Forward && t.Deleted(w.Identity):
		advice := fmt.Sprintf("`trunkline subscription policy %s %s` with --max-attempts at its present value", w.Topic, w.Subscription)
		if w.Subscription == protocol.ResendSubscription {
			advice = fmt.Sprintf("`trunkline dead-letter resend %s`", w.Topic)
		}
		return queue.Quota{}, fmt.Errorf("they are written on behalf of %s, %w; to take them over, run %s, as an identity that may publish to %s",
			w.Identity, queue.ErrIdentityDeleted, advice, w.To)
	case err != nil && t.On:
		return refuse("which is deleted or suspended")
	case err != nil:
		return queue.Quota{}, nil
	case w.Kind == state.Receipt && mayReceive(who.Rights, w.To):
	case !who.Rights.May(protocol.RolePublish, w.To, ""):
		return refuse("which may not publish to %s", w.To)
	case w.Kind == state.DeadLetter && !who.Rights.May(protocol.RoleConsume, w.Topic, w.Subscription): // a policy must not outlast the right to read
		return refuse("which may not consume this subscription any more")
	}
	bytes, records := access.BatchSize(who.Quota)
	return queue.Quota{Bytes: int(bytes), Records: int(records), Charge: func(bytes, records int) time.Duration {
		meter, left := s.meters.JoinRelayed(who.Account)
		defer left()
		return meter.Published(who.Quota, bytes, records, time.Now())
	}}, nil
}

func (s *Server) topicsWithPrefix(prefix string) (names []string) {
	for _, t := range s.cfg.Meta.Metadata().Topics {
		if strings.HasPrefix(t.Name, prefix) {
			names = append(names, t.Name)
		}
	}
	return names
}

func (s *Server) identitiesWithPrefix(prefix string) (names []string) {
	for _, r := range s.book.Table().After("") {
		if strings.HasPrefix(r.Name, prefix) {
			names = append(names, r.Name)
		}
	}
	return names
}

// mayReceive reports whether receipts may go to a topic for a publisher.
func mayReceive(r *access.Rights, topic string) bool {
	return r.May(protocol.RoleConsume, topic, "") || r.May(protocol.RolePublish, topic, "")
}

// mayName reports whether a publisher may set a header.
func mayName(r *access.Rights, h batch.HeaderField) bool {
	roles := attr.RolesFor(h.Key)
	return roles == nil || slices.ContainsFunc(roles, func(role protocol.Role) bool { return r.May(role, string(h.Value), "") })
}

// vetHeaders returns the batch with the headers renamed that the client may not set, and with its identity on the records that ask for a
// receipt. Refusing the batch instead would fail its other records, and end a named producer that only passes on what it has received.
func (c *conn) vetHeaders(tp protocol.TopicPartition, b []byte) ([]byte, error) {
	who := c.who.Load()
	if who.Rights.All() || !c.srv.book.Table().Strict {
		return b, nil
	}
	v := vetting{who: who}
	b, err := v.batch(b, c.srv.cfg.Limits.MaxBatchBytes)
	if h := v.refused; h.Key != "" {
		c.audit("publish", h.Key, protocol.Errorf(protocol.CodeForbidden, "the header is ignored: the client lacks the right on the topic %.255q, or the record has too many headers", h.Value))
	}
	if report := c.srv.cfg.Queue.OnReceiptsDropped; report != nil && err == nil && v.receipts > 0 {
		report(tp, "", v.receipts, fmt.Sprintf("topic %.255q: publisher %s has no right on it, or the record has too many headers", v.receiptTo, who.Identity))
	}
	return b, err
}

// vetting is the inspection of one batch.
type vetting struct {
	who     *access.Caller
	changed bool
	refused batch.HeaderField // the last one

	receipts  int    // requests for a receipt that were refused
	receiptTo string // the topic of the last one
}

// batch returns b itself if no record has to change.
func (v *vetting) batch(b []byte, maxBytes int) ([]byte, error) {
	unpacking <- struct{}{}
	defer func() { <-unpacking }()
	h, err := batch.ParseHeader(b)
	if err != nil {
		return nil, err
	}
	buf := unpacked.Get().(*[]byte)
	defer unpacked.Put(buf)
	if h.Compression != batch.None {
		*buf = slices.Grow(*buf, int(min(h.Unpacked(b), protocol.MaxBatchBytesLimit)))
	}
	it, err := batch.Records(b, batch.ReadOptions{Checked: true, Buffer: *buf})
	if err != nil || !it.Contains(attr.Prefix) {
		return b, err
	}
	out := batch.NewBuilder(h.Compression)
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		r.Headers = v.headers(r.Headers)
		if err := out.Add(r); err != nil {
			return nil, err
		}
	}
	if it.Err() != nil || !v.changed {
		return b, it.Err()
	}
	if out.Size() > maxBytes { // the added headers compress well
		out.Pack(batch.Zstd)
	}
	if b, err = out.Build(nil, h.Producer, h.ProducerEpoch, h.BaseSequence); err == nil {
		_, err = batch.Check(b, maxBytes)
	}
	return b, err
}

// refuse renames a header, so that nobody acts on it.
func (v *vetting) refuse(h *batch.HeaderField) {
	v.refused = batch.HeaderField{Key: h.Key, Value: slices.Clone(h.Value)} // it outlives the buffer
	if h.Key == attr.ReceiptTo {
		v.receipts, v.receiptTo = v.receipts+1, string(h.Value)
	}
	v.changed, h.Key = true, refusedPrefix+strings.TrimPrefix(h.Key, attr.Prefix)
}

func (v *vetting) headers(all []batch.HeaderField) []batch.HeaderField {
	var receipts []func(*access.Rights) bool
	for i, h := range all {
		if !mayName(v.who.Rights, h) {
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
