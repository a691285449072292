package backend

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// NewProducerID returns the ID of a new anonymous producer.
func (p *Principal) NewProducerID() (protocol.ProducerID, error) {
	if err := p.revokedErr(); err != nil {
		return 0, err
	}
	if who := p.who.Load(); !who.Rights.Publishes() && !who.Rights.HasACL(kafkaaccess.IdempotentWrite, kafkaaccess.Cluster, kafkaaccess.ClusterName) {
		err := p.forbid(who, protocol.RolePublish, "*", "")
		p.audit("init_producer", "", err)
		return 0, err
	}
	return 1 + rand.N(protocol.NamedProducerBit-1), nil
}

// Publication is one request that appends batches without a stream. It needs no Raft round but those of the appends. It
// belongs to one goroutine, and must not be kept beyond the request.
type Publication struct {
	// Pause is how long the client's quota will delay its next request.
	Pause time.Duration
	// AllInSync makes the topics' min.insync.replicas apply, as acks=all does.
	AllInSync bool

	p            *Principal
	transactions map[protocol.TopicPartition]membership // see Join
}

// AwaitPublishQuota blocks until the connection's earlier publishes are paid for. It reports false if ctx ends first.
func (p *Principal) AwaitPublishQuota(ctx context.Context) bool {
	return p.awaitQuota(ctx, (*access.Meter).Published)
}

// Publish begins a request. It blocks until the connection's earlier requests are paid for. If ctx ends first, it fails,
// and only the Pause of the result is valid.
func (p *Principal) Publish(ctx context.Context) (*Publication, error) {
	if !p.AwaitPublishQuota(ctx) {
		pause := p.meter.Published(p.who.Load().Quota, 0, 0, time.Now())
		return &Publication{Pause: pause}, protocol.Errorf(protocol.CodeOverloaded, "the client is over its quota; nothing was appended")
	}
	return &Publication{p: p}, p.revokedErr()
}

// TopicWriter appends the batches of a [Publication] to one topic.
type TopicWriter struct {
	request *Publication
	topic   *wire.TopicInfo
	limit   *keyRight // nil if the client may publish any key
}

// Topic authorises the client to publish to a topic.
func (r *Publication) Topic(ref TopicRef) (*TopicWriter, error) {
	p, limited := r.p, false
	t, err := p.authorizeTopic(ref, protocol.RolePublish.String(), func(t *wire.TopicInfo) error {
		who := p.who.Load()
		if limited = limitedScope(who.Rights, keyUse(protocol.RolePublish, t, "")) != nil; limited {
			return p.b.checkAuditTopic(who.Identity, t.Name)
		}
		return p.checkTopic(protocol.RolePublish, t.Name, "")
	})
	if err != nil {
		return nil, err
	}
	w := &TopicWriter{request: r, topic: t}
	if limited {
		w.limit = &keyRight{p: p, role: protocol.RolePublish, topic: t}
	}
	return w, nil
}

// Name returns the name of the topic.
func (w *TopicWriter) Name() string { return w.topic.Name }

// Queued describes a batch that a partition has accepted, and may yet refuse.
type Queued struct {
	Start         protocol.Offset // the partition's first offset
	LogAppendTime int64           // replaces the timestamps of the records; 0 if they keep theirs

	header batch.Header
	part   Partition
	// unknown is nil unless the batch has a producer, and the cluster's level lets that continue at any sequence.
	unknown *unknownProducers

	replication Replication
	tp          protocol.TopicPartition
	copies      int // that the batch needs beyond its ack; 0 if a majority is enough
}

// Finish takes the partition's answer to the batch, and returns the error for the client, which may be ErrResend. For
// a duplicate, it sets LogAppendTime to that of the original.
func (q *Queued) Finish(a Ack) error {
	switch {
	case a.Err == nil:
		if a.Duplicate && q.LogAppendTime != 0 {
			b, _ := q.part.ReadUncommitted(a.Offset, 1, nil) // the original may have been deleted
			if h, err := batch.ParseHeader(b); err == nil && h.Kafka && h.Producer == q.header.Producer {
				q.LogAppendTime = h.MaxTimestamp
			}
		}
		return nil
	case a.Err.Code == protocol.CodeOutOfSequence && q.unknown != nil && !q.part.KnowsProducer(q.header.Producer):
		q.unknown.refused(a.Epoch, &q.header)
		return ErrResend
	}
	return a.Err
}

// AppendKafka checks a batch in Kafka's format and queues a copy of it. It blocks while the partition has too much to do,
// and while overload holds the batch back.
// An error means that nothing was queued. Otherwise done is called once, and must not block; its
// argument is for [Queued.Finish]. The listener must not call it while the cluster's level is too low for Kafka's batches.
func (w *TopicWriter) AppendKafka(ctx context.Context, partition protocol.Partition, raw []byte, done func(Ack)) (q Queued, err error) {
	p, begun := w.request.p, time.Now()
	pr := Producer{
		p: p, tp: protocol.TopicPartition{Topic: w.topic.ID, Partition: partition}, limit: w.limit,
	}
	if pr.part, err = p.b.localReplica(w.topic, partition); err != nil {
		return q, err
	}
	q.replication, q.tp = p.b.cfg.Replication, pr.tp
	rules := kafkasettings.ProduceRulesOf(w.topic.Config)
	if w.topic.Config.LogAppendTime {
		q.LogAppendTime = p.b.cfg.Now().UnixMilli()
	}
	h, b, err := w.check(&pr, raw, &rules, q.LogAppendTime)
	if err != nil {
		return q, err
	}
	if q.header, q.part = h, pr.part; h.Producer != 0 && p.b.checkSafeguards() == nil {
		q.unknown = &p.b.replicaState(pr.tp, pr.part).unknown
		if err := q.unknown.arrived(ctx, pr.part, &h); err != nil {
			return q, err
		}
	}
	if w.request.AllInSync {
		if err := q.requireInSync(rules.MinInSync); err != nil {
			return q, err
		}
	}
	p.b.resolver.AwaitInherited(ctx, pr.part)
	// The copy can outlive its request, whose bytes the listener has acquired.
	size, unpacked := len(b), batch.HeaderSize+uint32(h.Unpacked(b))
	memory, holder := p.b.cfg.Budgets.Publishes, pr.Holder()
	if memory.Acquire(ctx, holder, memory.Clamp(size)) != nil {
		return q, protocol.Errorf(protocol.CodeOverloaded, "the broker had no memory for the batch")
	}
	ticket, err := p.admitBatches(ctx, &p.requests, pr.tp, b)
	if err != nil {
		memory.Release(holder, memory.Clamp(size))
		return q, err
	}
	acked := func(a Ack) {
		ticket.End(a.Err == nil)
		memory.Release(holder, memory.Clamp(size))
		p.b.published.Observe(&a, size, unpacked, h.Count, time.Since(begun))
		done(a)
	}
	switch {
	case h.Transactional:
		err = w.request.appendTransactional(ctx, &pr, &h, b, acked)
	case h.Producer == 0:
		err = p.b.replicaState(pr.tp, pr.part).sequencer.append(ctx, b, h.Count, acked)
	default:
		err = pr.part.Append(ctx, b, acked)
	}
	if err != nil {
		ticket.End(false)
		memory.Release(holder, memory.Clamp(size))
		return q, err
	}
	p.Traffic.Published.Add(uint64(size))
	p.Traffic.written.note(pr.tp, begun)
	w.request.Pause = p.meter.Published(p.who.Load().Quota, size, int(h.Count), time.Now())
	q.Start, _ = pr.part.Bounds()
	return q, nil
}
