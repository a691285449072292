package kafkadiff

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// producer is one process with an idempotent or transactional producer. Several may have the same transactional ID.
type producer struct {
	id            int64
	epoch         int16
	transactional string // the ID without the prefix, or empty
	timeout       int32
	superseded    bool // a timeout or another producer may have fenced it
	kip890        bool // it speaks the second version of the transaction protocol

	sequences map[place]int32
	sent      map[place][]*batch // acknowledged, for retries
	added     map[any]bool       // the places and groups of the current transaction
	lastEnd   *kmsg.EndTxnRequest
}

func (p *producer) setEpoch(id int64, epoch int16) {
	p.id, p.epoch, p.sequences = id, epoch, map[place]int32{}
}

// version returns that of a request whose versions from kip890 on belong to the second transaction protocol.
func (p *producer) version(step Step, kip890, highest int16) int16 {
	switch {
	case p == nil || p.transactional == "":
		return versionOf(step, highest)
	case p.kip890:
		return max(versionOf(step, highest), kip890)
	}
	return min(versionOf(step, highest), kip890-1)
}

// produce: at, acks, and the arguments of newBatch. With by, also gap (added to the sequence), retry (sends the nth last
// batch again), and unadded (omits AddPartitionsToTxn).
func (s *session) produce(step Step) {
	at, p, b := placeOf(step), s.producers[step.Text("by", "")], newBatch(step, s.now)
	req := &kmsg.ProduceRequest{Version: p.version(step, 12, 13), Acks: int16(step.Number("acks", -1)), TimeoutMillis: s.timeout()}
	retry := int(step.Number("retry", 0))
	switch {
	case p == nil:
	case retry > 0 && len(p.sent[at]) > 0:
		b = p.sent[at][max(len(p.sent[at])-retry, 0)]
	default:
		retry = 0
		b.ProducerID, b.ProducerEpoch, b.FirstSequence = p.id, p.epoch, max(p.sequences[at]+int32(step.Number("gap", 0)), 0)
	}
	if p != nil && p.transactional != "" {
		b.Attributes, req.TransactionID = transactionalFlag, new(s.prefix+p.transactional)
		if s.begin(p, at.topic); !p.kip890 && !p.added[at] && !step.Has("unadded") {
			s.addPartitions(Step{"add", "by=" + step.Text("by", ""), "at=" + step.Text("at", "a0")})
		}
	}
	encoded := b.encode()
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic: s.prefix + at.topic, TopicID: s.topicID(at.topic),
		Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: at.partition, Records: encoded}},
	}}
	resp := s.ask(req).(*kmsg.ProduceResponse)
	if t := s.topics[at.topic]; t != nil { // Kafka closes a segment before it checks the sequence, so a refused batch counts
		t.appended(s.partition(at), s.partition(at).end(), s.now)
	}
	if results := first(resp.Topics).Partitions; len(results) > 0 && results[0].ErrorCode == 0 {
		if s.acknowledged(at, p, b, &results[0], len(encoded)); !s.partition(at).exact() {
			results[0].LogStartOffset = 0
		}
		if p != nil && retry == 0 {
			p.sequences[at], p.sent[at] = b.FirstSequence+int32(len(b.records)), append(p.sent[at], b)
		}
	}
	s.show(resp)
}

// acknowledged adds a batch to the model, unless the broker has taken it for a duplicate.
func (s *session) acknowledged(at place, by *producer, b *batch, r *kmsg.ProduceResponseTopicPartition, size int) {
	t, p := s.topics[at.topic], s.partition(at)
	if p.find(r.BaseOffset) != nil {
		r.LogAppendTime = -1 // for a duplicate, Kafka sends the batch's timestamp, whatever the topic's type
		return
	}
	var open *transaction
	if by != nil {
		open, p.writers[by.id] = s.transactions[by.transactional], true
	}
	for i := range b.records {
		in := &b.records[i]
		timestamp := cmp.Or(max(r.LogAppendTime, 0), in.Timestamp.UnixMilli())
		p.records = append(p.records, &record{
			offset: r.BaseOffset + int64(i), timestamp: timestamp, key: in.Key, tombstone: in.Value == nil,
			text: describe(in), logAppendTime: r.LogAppendTime > 0, transaction: open,
		})
	}
	if p.bytes += int64(max(size, len(b.encodeRecords()))); t != nil {
		t.appended(p, r.BaseOffset, s.now)
	}
}
