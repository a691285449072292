package session

import (
	"runtime"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/broker/internal/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// refusedPrefix replaces attr.Prefix in the name of a header that its publisher had no right to set.
const refusedPrefix = attr.Prefix + "refused-"

// unpacking bounds the batches that are being inspected. Each may take protocol.MaxBatchBytesLimit of memory.
var unpacking = make(chan struct{}, runtime.GOMAXPROCS(0))

// mayAppend refuses the audit topic to everybody but the brokers.
func (s *Server) mayAppend(identity, topic string) error {
	if topic == "" || topic != s.cfg.AuditTopic || identity == access.Brokers || !s.book.Table().Strict {
		return nil
	}
	return protocol.Errorf(protocol.CodeForbidden, "only brokers write to the audit topic %s", topic)
}

// principal returns the identity to record for later writes on the client's behalf, "" for none. Strict mode implies a level at which
// all brokers can read it.
func (c *conn) principal() string {
	if t := c.srv.book.Table(); !t.Strict || !t.On {
		return ""
	}
	return c.who.Load().Identity
}

// authorize is queue.Config.Authorize.
func (s *Server) authorize(identity, topic string) (queue.Permit, error) {
	if err := s.mayAppend(identity, topic); err != nil {
		return queue.Permit{}, err
	}
	if t := s.book.Table(); identity == "" || !t.Strict || !t.On {
		return queue.Permit{}, nil
	}
	who, err := s.gate.Admit(access.Relayed(identity))
	if err != nil || !who.Rights.May(protocol.RolePublish, topic, "") {
		return queue.Permit{}, protocol.Errorf(protocol.CodeForbidden, "they are written on behalf of %s, who may not publish to %s", identity, topic)
	}
	bytes, records := access.BatchSize(who.Quota)
	return queue.Permit{Bytes: int(bytes), Records: int(records), Charge: func(bytes, records int) time.Duration {
		meter, left := s.meters.JoinRelayed(who.Account)
		defer left()
		return meter.Published(who.Quota, bytes, records, time.Now())
	}}, nil
}

// mayName reports whether a publisher may set a header. Some make a broker, a service or an operator write to the topic that they name.
func mayName(r *access.Rights, h batch.HeaderField) bool {
	switch h.Key {
	case attr.ReceiptTo, attr.OriginReceiptTo:
		return r.May(protocol.RoleConsume, string(h.Value), "") || r.May(protocol.RolePublish, string(h.Value), "")
	case attr.ReplyTo:
		return r.May(protocol.RoleConsume, string(h.Value), "")
	case attr.OriginTopic:
		return r.May(protocol.RolePublish, string(h.Value), "")
	}
	return true
}

// vetHeaders returns the batch with the headers renamed that the client may not set. Refusing it instead would fail the other records
// of the batch, and end a named producer that only passes on what it has received.
func (c *conn) vetHeaders(b []byte) ([]byte, error) {
	rights := c.who.Load().Rights
	if rights.All() || !c.srv.book.Table().Strict {
		return b, nil
	}
	b, refused, err := renameRefused(b, rights, c.srv.cfg.Limits.MaxBatchBytes)
	if refused.Key != "" {
		c.audit("publish", refused.Key, protocol.Errorf(protocol.CodeForbidden, "the header is ignored: it names the topic %.255q", refused.Value))
	}
	return b, err
}

// renameRefused also returns one of the refused headers. Without any, it returns b itself.
func renameRefused(b []byte, rights *access.Rights, maxBytes int) (_ []byte, refused batch.HeaderField, _ error) {
	unpacking <- struct{}{}
	defer func() { <-unpacking }()
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil || !it.Contains(attr.Prefix) {
		return b, refused, err
	}
	var records []batch.Record
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		for i, h := range r.Headers {
			if !mayName(rights, h) {
				refused, r.Headers[i].Key = h, refusedPrefix+strings.TrimPrefix(h.Key, attr.Prefix)
			}
		}
		records = append(records, r)
	}
	if it.Err() != nil || refused.Key == "" {
		return b, refused, it.Err()
	}
	h := it.Header()
	out := batch.NewBuilder(h.Compression)
	for _, r := range records {
		if err := out.Add(r); err != nil {
			return nil, refused, err
		}
	}
	if b, err = out.Build(nil, h.Producer, h.ProducerEpoch, h.BaseSequence); err == nil {
		_, err = batch.Check(b, maxBytes)
	}
	return b, refused, err
}
