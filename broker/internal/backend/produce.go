package backend

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/admission/overload"
	"github.com/trunkline/trunkline/broker/internal/mqtt/publisher"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// recordOverhead is how much a record's encoding may add to its key, value and headers.
const recordOverhead = 4 << 10

// Producer appends the batches of one producer to one partition that this broker leads. AwaitQuota and Append must be
// called from one goroutine, which keeps the batches in the order of their sequence numbers.
//
// Kafka requests and native transactions use a temporary Producer to validate their batches, so that the rules for
// records exist once.
type Producer struct {
	Opened wire.ProduceOpenOK

	p      *Principal
	tp     protocol.TopicPartition
	part   Partition
	id     protocol.ProducerID
	epoch  protocol.ProducerEpoch
	paidUp bool // the stream has waited for the quota since its last batch
	flow   overload.Flow
	last   *overload.Ticket // of the latest batch, or nil
	write  streamWrite      // of the running Append; it is here so that a batch needs no allocation for it

	generation uint32 // of the cluster when checkName last passed

	imports     bool // see wire.ProduceOpen.Import
	conditional bool // the client can handle rejected batches

	limit *keyRight // nil if the client had the whole topic when the stream opened; losing that ends the stream
}

// Produce authorises the client to publish to a partition as a producer.
func (p *Principal) Produce(ctx context.Context, o wire.ProduceOpen) (*Grant[*Producer], error) {
	g := &Grant[*Producer]{p: p, role: protocol.RolePublish, topic: o.Topic, checksKeys: true}
	g.open = func(ctx context.Context) (_ *Producer, err error) {
		pr := &Producer{p: p, tp: protocol.TopicPartition{Topic: o.Topic, Partition: o.Partition}, id: o.Producer, epoch: o.ProducerEpoch}
		if pr.part, err = p.b.cfg.Find(pr.tp); err != nil {
			return nil, err
		}
		topic, err := p.b.cfg.Topic(o.Topic)
		if err != nil {
			return nil, err
		}
		// The flag is accepted for any topic, which may have been compacted when the client looked it up.
		pr.conditional = o.Conditional
		// A manager may exceed the limits on sizes, because it could also raise max.message.bytes.
		pr.imports = o.Import && p.HasRole(protocol.RoleManage, topic.Name)
		if g.scope != nil {
			pr.limit = &keyRight{p: p, role: protocol.RolePublish, topic: new(topic)}
		}
		if o.IdempotencyKey != "" {
			if err := pr.useIdempotencyKey(o.IdempotencyKey); err != nil {
				return nil, err
			}
		}
		if pr.Opened.NextSequence, pr.Opened.Epoch, err = pr.part.ResumeProducer(ctx, pr.id, pr.epoch, o.MinEpoch); err != nil {
			return nil, pr.Hinted(err)
		}
		if pr.mayRepeatFirstBatch(o.UnansweredMillis) {
			return nil, protocol.Errorf(protocol.CodeProducerUnknown,
				"so many producers have come since the first batch of %s that the partition cannot tell whether it has that batch", pr.id)
		}
		pr.Opened.Digests = o.IdempotencyKey != "" && pr.takesDigest()
		if o.Claim != 0 && pr.Opened.Digests {
			if err := pr.claimKey(ctx, o.Claim); err != nil {
				return nil, pr.Hinted(err)
			}
		}
		pr.Opened.Skipped = wire.NewSkipped(pr.part.Gaps())
		pr.Opened.BatchBytes, pr.Opened.BatchRecords = pr.BatchSize()
		return pr, nil
	}
	err := p.checkProducerID(ctx, o.Producer, o.ProducerEpoch)
	if err == nil {
		err = g.authorize()
	}
	return g.unless(err)
}

// mayRepeatFirstBatch reports whether the partition may have appended an unanswered batch with sequence 0, and has
// evicted its producer since. It would take the batch for that of a new producer.
func (pr *Producer) mayRepeatFirstBatch(unansweredMillis uint64) bool {
	const transitMillis = 1000 // The batch has aged since the client measured that.
	looksNew := pr.Opened.NextSequence == 0 && !pr.id.Named()
	return unansweredMillis != 0 && looksNew && pr.part.MayHaveEvicted(unansweredMillis+transitMillis)
}

// checkProducerID refuses a producer ID that belongs to someone else, because using it would fence the owner.
func (p *Principal) checkProducerID(ctx context.Context, id protocol.ProducerID, epoch protocol.ProducerEpoch) (err error) {
	if (id.Internal() || publisher.IsPublisher(id, epoch)) && !p.relayed {
		return protocol.Errorf(protocol.CodeForbidden, "producer %s is reserved for the brokers; using it would fence their producer", id)
	}
	who := p.who.Load()
	if who.Owner() == "" || !id.Named() || id.Internal() {
		return nil
	}
	if err := checkNotInFleet(who, "named producers"); err != nil {
		return err
	}
	for _, member := range who.Members() {
		if err = p.b.cfg.Meta.MayProduce(ctx, id, member.Account); err == nil {
			break
		}
	}
	return err
}

// BatchSize returns the largest batch that suits the client's current quota. Zero means any size.
func (pr *Producer) BatchSize() (bytes, records uint32) {
	return access.BatchSize(pr.p.who.Load().Quota)
}

// MaxBatchBytes returns the size of the largest batch that the producer may send.
func (pr *Producer) MaxBatchBytes() int { return pr.sizeLimit(pr.p.b.cfg.MaxBatchBytes) }

func (pr *Producer) sizeLimit(configured int) int {
	if pr.imports {
		return protocol.MaxBatchBytesLimit
	}
	return configured
}

// Received tells admission how long the listener took to read the batch that it appends next.
func (pr *Producer) Received(took time.Duration) { pr.flow.Receiving = took }

// Hinted is [routing.Cluster.Hinted] for the producer's partition.
func (pr *Producer) Hinted(err error) *protocol.Error { return pr.p.b.cfg.Hinted(pr.tp, err) }

// AwaitQuota blocks until the connection's earlier writes are paid for, or until ctx ends. Append would wait too, but a
// listener calls this before it reads the first batch, in order not to hold that in memory meanwhile.
func (pr *Producer) AwaitQuota(ctx context.Context) { pr.paidUp = pr.p.AwaitPublishQuota(ctx) }

// check validates a native batch. It returns the header as the client sent it, and the batch to append, in which the
// record headers that the client may not set are rewritten.
func (pr *Producer) check(b []byte) (batch.Header, []byte, error) {
	maxRecord := pr.sizeLimit(pr.p.b.cfg.MaxRecordBytes)
	h, err := batch.Check(b, pr.MaxBatchBytes())
	if err != nil {
		return h, nil, err
	}
	if h.Sparse {
		return h, nil, protocol.Errorf(protocol.CodeUnsupported, "a sparse batch cannot be published: only brokers build them")
	}
	if h.Kafka {
		return h, nil, protocol.Errorf(protocol.CodeUnsupported, "a batch in the Kafka format can be published only through the Kafka listener")
	}
	// The largest record is at least as long as the mean. This test needs no decompression, and is exact for one
	// record. What brokers write is exempt. The original of a dead letter or forward may be a larger Kafka record,
	// which would be resent for ever, and the message of a session has been checked by its own broker.
	exempt := pr.ofBroker() || pr.p.IsBroker()
	if n := h.Unpacked(b) / uint64(h.Count); n > uint64(maxRecord)+recordOverhead && !exempt {
		return h, nil, protocol.Errorf(protocol.CodeRecordTooLarge, "a record of %d bytes or more, at most %d are allowed", n, maxRecord)
	}
	if h.Producer != pr.id || h.ProducerEpoch != pr.epoch {
		return h, nil, protocol.Errorf(protocol.CodeInvalidRequest, "batch of producer %s epoch %d on a stream of %s epoch %d",
			h.Producer, h.ProducerEpoch, pr.id, pr.epoch)
	}
	b, err = pr.inspect(&h, b, 0)
	return h, b, err
}

// checkName fences a producer whose name a recovery has lost. Its successor gets another ID, and so cannot fence it.
// Each batch is checked, since a stream outlives a recovery that affects only the metadata.
func (pr *Producer) checkName() error {
	m := pr.p.b.cfg.Meta
	if !pr.id.Named() || pr.id.Internal() {
		return nil
	}
	generation := m.Generation()
	if generation != pr.generation && m.ProducerLost(pr.id) {
		return protocol.Errorf(protocol.CodeProducerFenced, "a recovery of the cluster has lost the name of producer %s: open it again", pr.id)
	}
	pr.generation = generation
	return nil
}

// Append checks a batch and is then [Partition.Append]. It calls valid with the header if the batch passes the checks,
// before anything can call done. It blocks while overload holds the batch back and, after it has queued the batch,
// until the client's quota allows the next one.
func (pr *Producer) Append(ctx context.Context, b []byte, valid func(batch.Header), done func(Ack)) error {
	pr.write = streamWrite{pr: pr, data: [1][]byte{b}, valid: valid, done: done}
	err := pr.p.write(ctx, payment{noWait: pr.paidUp}, &pr.write)
	if pr.write.refused {
		err = pr.unlessRepeat(ctx, b, err, valid, done)
	}
	pr.write = streamWrite{} // an idle stream must not keep its last batch in memory
	if err != nil {
		return err
	}
	pr.AwaitQuota(ctx)
	return nil
}

// unlessRepeat returns the refusal of a batch, but acknowledges it if its idempotency key has appended it before. The
// rules may have changed since, and a client that gets a refusal would publish the records again under another key.
func (pr *Producer) unlessRepeat(ctx context.Context, b []byte, refusal error, valid func(batch.Header), done func(Ack)) error {
	h, err := batch.Check(b, pr.MaxBatchBytes())
	if err != nil || pr.epoch != protocol.IdempotencyEpoch || h.Producer != pr.id || h.ProducerEpoch != pr.epoch {
		return refusal
	}
	epoch, _, _ := pr.part.Leading()
	r, err := pr.part.Do(ctx, state.RefuseAppend(b))
	switch {
	case r.Code != 0:
		return refusal
	case err != nil: // Only the next leader can tell.
		return pr.Hinted(err)
	}
	valid(h)
	done(Ack{Offset: protocol.Offset(r.A), Epoch: epoch, Duplicate: true})
	return nil
}

// streamWrite is the [write] of one batch of a produce stream.
type streamWrite struct {
	pr    *Producer
	data  [1][]byte // an array, so that it can serve as payload.batches
	valid func(batch.Header)
	done  func(Ack)

	refused bool // its records have broken a rule
}

// authorize leaves the right to the topic to the stream's grant, because a client that loses it is revoked.
func (w *streamWrite) authorize() error { return w.pr.checkName() }

func (w *streamWrite) validate(ctx context.Context) (payload, error) {
	pr := w.pr
	h, data, err := pr.check(w.data[0])
	if err != nil {
		w.refused = true
		return payload{}, err
	}
	w.data[0] = data
	w.valid(h)
	pr.p.b.resolver.AwaitInherited(ctx, pr.part)
	return payload{flow: &pr.flow, to: pr.tp, batches: w.data[:], records: int(h.Count)}, nil
}

func (w *streamWrite) append(ctx context.Context, ticket *overload.Ticket) error {
	w.pr.last = ticket
	done := w.done // the next batch reuses w
	return w.pr.part.Append(ctx, w.data[0], func(a Ack) {
		ticket.End(a.Err == nil)
		done(a)
	})
}
