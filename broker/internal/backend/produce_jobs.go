package backend

import (
	"slices"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// jobError refuses a batch because a work queue could not honour the headers of one of its records.
type jobError struct {
	error
	index int32 // of the record in its batch
}

func (e *jobError) Unwrap() error { return e.error }

// jobRules checks the delivery attributes of the records that a client publishes, whatever its protocol. Any topic may
// get a work queue later, so the rules apply to all.
type jobRules struct {
	p               *Principal
	retentionMillis uint64
	compacted       bool
	receiptTo       string // the last receipt topic that has passed
}

// applyTo reports whether a record must follow the rules, which may be nil. In a compacted topic, an expiry has its own
// rules, but a delivery time takes effect if compaction is turned off.
func (j *jobRules) applyTo(r *batch.Record) bool {
	isDelivery := func(h batch.HeaderField) bool { return h.Key == attr.DeliverAt || h.Key == attr.DeliverAfter }
	return j != nil && (!j.compacted || slices.ContainsFunc(r.Headers, isDelivery))
}

// admitJob makes a record a new message, gives it the times that it asks for by this broker's clock, and checks them.
func (v *headerVetter) admitJob(r *batch.Record) error {
	if slices.ContainsFunc(r.Headers, attr.OnlyBrokersWrite) {
		v.changed, r.Headers = true, slices.DeleteFunc(r.Headers, attr.OnlyBrokersWrite)
	}
	if err := attr.Validate(r.Headers); err != nil {
		return err
	}
	if attr.HasRelativeTimes(r.Headers) {
		if err := v.stampTimes(r); err != nil {
			return err
		}
	}
	v.shiftTimes(r)
	a := attr.ParseSteady(r.Headers)
	if err := attr.CheckDelay(a.DeliverAt-v.clocks.Steady, v.jobs.retentionMillis); err != nil {
		return err
	}
	return v.jobs.checkReceiptTopic(a.ReceiptTo)
}

// stampTimes replaces the relative times of a record.
func (v *headerVetter) stampTimes(r *batch.Record) error {
	// A leader of the previous release would deliver the record at once.
	if err := v.jobs.p.b.cfg.requireLevel(meta.LevelRelease05, "relative times in headers"); err != nil {
		return protocol.Errorf(protocol.CodeInvalidRequest, "%s", AsError(err).Message)
	}
	var shifts [2]int64
	shifts[0], shifts[1] = v.shiftsOf(r)
	for i, relative := range [...]string{attr.DeliverAfter, attr.ExpiresAfter} {
		var stamped bool
		// The clock is rounded down, and the record must not be due early.
		r.Headers, stamped = attr.Stamp(r.Headers, relative, v.clocks.Wall+1)
		if stamped {
			shifts[i] = v.clocks.Offset()
		}
	}
	if v.clocks.Offset() != 0 {
		r.Headers = attr.WithShift(r.Headers, shifts[0], shifts[1])
	}
	v.changed = true
	return attr.Parse(r.Headers).Check()
}

// checkReceiptTopic refuses to accept a job whose receipt could not be sent now.
func (j *jobRules) checkReceiptTopic(name string) error {
	if name == "" || name == j.receiptTo {
		return nil
	}
	b, who := j.p.b, j.p.who.Load()
	if !b.tables.Table().MayReceive(who.Rights, name) {
		return protocol.Errorf(protocol.CodeForbidden, "%s cannot have receipts sent to %s: grant it publish on that topic", who.Name(), name)
	}
	if err := b.checkReservedTopic(who.Identity, name); err != nil {
		return err
	}
	topic := b.cfg.Meta.Metadata().Topic(name)
	if topic == nil { // CodeTopicNotFound would make the client believe that it is the topic of the job
		return protocol.Errorf(protocol.CodeInvalidRequest, "there is no topic %q for the record's receipt", name)
	}
	j.receiptTo = name
	return topicrules.CheckDestination(topic)
}
