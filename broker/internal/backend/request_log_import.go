package backend

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/broker/internal/admission/overload"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/clocks"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

var importLogRow = row[*wire.ImportLog, *wire.ImportPosition]{
	allow: anybody, // the handler checks the rights
	audit: func(p *Principal, r *wire.ImportLog) (string, bool) {
		step := map[wire.ImportAction]string{
			wire.ImportBegin: ": begin", wire.ImportFinish: ": finish", wire.RestoreBegin: ": restore", wire.RestoreResume: ": resume",
		}[r.Action]
		return fmt.Sprintf("%s, partition %d%s", p.describeTopicID(r.Topic, ""), r.Partition, step), step != ""
	},
	serveAs: (*Principal).importLog,
}

// importLog takes a step of an import on a partition that this broker leads.
func (p *Principal) importLog(ctx context.Context, r *wire.ImportLog) (*wire.ImportPosition, error) {
	w := &importWrite{p: p, step: r, tp: protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}}
	if err := p.write(ctx, requestPayment(ctx, len(r.Batches) > 0), w); err != nil {
		return nil, err
	}
	p.AwaitPublishQuota(ctx) // like a stream, the importer pauses before it sends more
	return w.position, nil
}

// importWrite is the [write] of one step of an import.
type importWrite struct {
	p    *Principal
	step *wire.ImportLog
	tp   protocol.TopicPartition

	part     Partition            // set by validate
	position *wire.ImportPosition // set by append
}

// authorize requires an administrator, because imported records keep headers that a publisher would need rights for. A
// topic's manager may restore it, because those headers are checked.
func (w *importWrite) authorize() error {
	if t, known := w.p.b.cfg.Meta.Topic(w.tp.Topic); known && w.step.Action.Restores() {
		return w.p.checkTopicByID(protocol.RoleManage, &t, "")
	}
	return w.p.checkCluster(protocol.RoleAdminister)
}

func (w *importWrite) validate(context.Context) (load payload, err error) {
	b := w.p.b
	if w.step.Action.Restores() {
		if err := b.cfg.requireLevel(meta.LevelRelease05, "imports and restores of topics"); err != nil {
			return load, err
		}
	}
	if w.part, err = b.cfg.Find(w.tp); err != nil {
		return load, err
	}
	load = payload{flow: &w.p.requests, to: w.tp}
	b.inspectSlots <- struct{}{}
	load.records, err = state.CheckImported(w.step)
	if err == nil && w.step.Action.Restores() {
		err = w.vetHeaders()
	}
	<-b.inspectSlots
	if err != nil {
		return load, err
	}
	for data, rest, err := batch.Split(w.step.Batches); err == nil; data, rest, err = batch.Split(rest) {
		load.batches = append(load.batches, data)
	}
	return load, nil
}

// vetHeaders gives restored records the headers with which they would be stored if the client published them.
func (w *importWrite) vetHeaders() error {
	b, who := w.p.b, w.p.who.Load()
	topic := b.topic(w.tp.Topic)
	if protocol.InternalTopic(topic.Name, topic.Config.Compacted) {
		return protocol.Errorf(protocol.CodeInvalidRequest, "the topic is internal, and only brokers write to it")
	}
	v := headerVetter{
		who: who, priorities: who.Priorities, topic: topic.Name, table: b.tables.Table(), clocks: clocks.Read(b.cfg.Now, b.cfg.Steady),
	}
	if topic.Config.Compacted {
		v.priorities.Default = attr.DefaultPriority
	}
	if who.Rights.All() && v.priorities == access.Unrestricted && v.clocks.Offset() == 0 {
		return nil
	}
	var vetted []byte
	for data, rest, err := batch.Split(w.step.Batches); err == nil; data, rest, err = batch.Split(rest) {
		out, err := v.restoredBatch(data)
		if err != nil {
			return err
		}
		vetted = append(vetted, out...)
	}
	w.p.auditVetting(&v)
	w.step.Batches = vetted
	return nil
}

// restoredBatch is [headerVetter.batch] for a batch whose records keep their offsets.
func (v *headerVetter) restoredBatch(b []byte) ([]byte, error) {
	it, err := batch.Records(b, batch.ReadOptions{})
	if err != nil {
		return nil, err
	}
	var offsets []protocol.Offset
	var records []batch.Record
	v.changed = false
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		if err := v.record(&r, 0); err != nil {
			return nil, err
		}
		offsets, records = append(offsets, it.Offset()), append(records, r)
	}
	if !v.changed {
		return b, nil
	}
	h := it.Header()
	return batch.AppendRestored(nil, h.BaseOffset, h.Next(), offsets, records, h.Compression != batch.None)
}

func (w *importWrite) append(ctx context.Context, ticket *overload.Ticket) error {
	result, err := w.part.ImportLog(ctx, w.step)
	if err != nil {
		return w.p.b.cfg.Hinted(w.tp, err)
	}
	ticket.End(true)
	w.position = result.ImportPosition()
	return nil
}
