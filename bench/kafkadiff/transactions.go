package kafkadiff

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// longTimeout is a transaction timeout that no sequence reaches.
const longTimeout = 900_000

// initProducer: by, id (transactional), timeout, kip890, resume (sends the current ID and epoch).
func (s *session) initProducer(step Step) {
	name, id := step.Text("by", "p"), step.Text("id", "")
	req := &kmsg.InitProducerIDRequest{
		Version: versionOf(step, 5), TransactionTimeoutMillis: int32(step.Number("timeout", longTimeout)), ProducerID: -1, ProducerEpoch: -1,
	}
	if old := s.producers[name]; old != nil && step.Has("resume") {
		req.ProducerID, req.ProducerEpoch, id = old.id, old.epoch, old.transactional
	}
	if id != "" {
		req.TransactionalID = new(s.prefix + id)
		s.checkTimer(id)
	}
	resp := s.ask(req).(*kmsg.InitProducerIDResponse)
	if resp.ErrorCode == 0 {
		p := &producer{
			transactional: id, timeout: req.TransactionTimeoutMillis, kip890: step.Has("kip890"),
			sent: map[place][]*batch{}, added: map[any]bool{},
		}
		p.setEpoch(resp.ProducerID, resp.ProducerEpoch)
		for _, other := range s.producers {
			other.superseded = other.superseded || other.id == p.id
		}
		s.producers[name] = p
		s.name(p.id, name)
	}
	if s.show(resp); id != "" {
		s.awaitMarkers(id)
	}
}

// transactionalProducer returns nil if the step's producer has no transactional ID. The step then does nothing.
func (s *session) transactionalProducer(step Step) *producer {
	if p := s.producers[step.Text("by", "p")]; p != nil && p.transactional != "" {
		return p
	}
	return nil
}

// begin is called before every request that may begin a transaction.
func (s *session) begin(p *producer, topics ...string) {
	if s.transactions[p.transactional] == nil {
		s.transactions[p.transactional] = &transaction{}
	}
	s.transactions[p.transactional].topics = append(s.transactions[p.transactional].topics, topics...)
	s.startTimer(p.transactional, p.timeout)
}

func (s *session) transactionState(id string) kmsg.DescribeTransactionsResponseTransactionState {
	req := &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{s.prefix + id}}
	return first(s.ask(req).(*kmsg.DescribeTransactionsResponse).TransactionStates)
}

// awaitMarkers waits until a transaction that has been decided has ended in all of its partitions.
func (s *session) awaitMarkers(id string) {
	var state string
	s.until("the markers of a transaction", func() bool {
		state = s.transactionState(id).State
		return !strings.HasPrefix(state, "Prepare")
	})
	s.note("Transaction.State", state)
	open := s.transactions[id]
	if state == "Ongoing" || open == nil {
		return
	}
	s.checkTimer(id)
	delete(s.timers, id)
	s.transactions[id] = nil
	open.committed, open.aborted = state == "CompleteCommit", state != "CompleteCommit"
	for _, t := range s.topics {
		for _, p := range t.partitions {
			t.appended(p, p.end(), s.now)
		}
	}
}

// addPartitions: by, at (a list). Clients of the second protocol do not send this request.
func (s *session) addPartitions(step Step) {
	p := s.transactionalProducer(step)
	if p == nil || p.kip890 {
		return
	}
	req := &kmsg.AddPartitionsToTxnRequest{
		Version: versionOf(step, 3), TransactionalID: s.prefix + p.transactional, ProducerID: p.id, ProducerEpoch: p.epoch,
	}
	for topic, partitions := range placesByTopic(step) {
		req.Topics = append(req.Topics, kmsg.AddPartitionsToTxnRequestTopic{Topic: s.prefix + topic, Partitions: partitions})
		s.begin(p, topic)
	}
	resp := s.ask(req).(*kmsg.AddPartitionsToTxnResponse)
	for _, t := range resp.Topics {
		for _, r := range t.Partitions {
			p.added[place{strings.TrimPrefix(t.Topic, s.prefix), r.Partition}] = r.ErrorCode == 0
		}
	}
	s.show(resp)
}

// sendOffsets: by, unadded (omits AddOffsetsToTxn), and the arguments of commitOffsets.
func (s *session) sendOffsets(step Step) {
	p := s.transactionalProducer(step)
	if p == nil {
		return
	}
	commit, id := s.commitRequest(step), s.prefix+p.transactional
	if s.begin(p); !p.kip890 && !p.added[commit.Group] && !step.Has("unadded") {
		resp := s.ask(&kmsg.AddOffsetsToTxnRequest{
			Version: min(versionOf(step, 4), 4), TransactionalID: id, ProducerID: p.id, ProducerEpoch: p.epoch, Group: commit.Group,
		}).(*kmsg.AddOffsetsToTxnResponse)
		p.added[commit.Group] = resp.ErrorCode == 0
		s.show(resp)
	}
	req := &kmsg.TxnOffsetCommitRequest{
		Version: p.version(step, 5, 5), TransactionalID: id, ProducerID: p.id, ProducerEpoch: p.epoch,
		Group: commit.Group, Generation: commit.Generation, MemberID: commit.MemberID, InstanceID: commit.InstanceID,
	}
	for _, t := range commit.Topics {
		out := kmsg.TxnOffsetCommitRequestTopic{Topic: t.Topic}
		for _, o := range t.Partitions {
			out.Partitions = append(out.Partitions, kmsg.TxnOffsetCommitRequestTopicPartition{
				Partition: o.Partition, Offset: o.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata,
			})
		}
		req.Topics = append(req.Topics, out)
	}
	s.show(s.ask(req))
}

// endTransaction commits: by, abort, retry (sends the producer's last EndTxn again).
func (s *session) endTransaction(step Step) {
	p := s.transactionalProducer(step)
	if p == nil {
		return
	}
	if !step.Has("retry") || p.lastEnd == nil {
		p.lastEnd = &kmsg.EndTxnRequest{
			Version: p.version(step, 5, 5), TransactionalID: s.prefix + p.transactional, ProducerID: p.id, ProducerEpoch: p.epoch,
			Commit: !step.Has("abort"),
		}
	}
	resp := s.ask(p.lastEnd).(*kmsg.EndTxnResponse)
	if resp.ErrorCode == 0 {
		clear(p.sent) // no client waits for the answer to a batch of a transaction that has ended
		if clear(p.added); p.kip890 && resp.ProducerEpoch > p.epoch {
			p.setEpoch(resp.ProducerID, resp.ProducerEpoch)
		}
	}
	s.show(resp)
	s.awaitMarkers(p.transactional)
}

// awaitTimeout waits until the coordinator has aborted the transaction of a producer with a brief timeout: by.
func (s *session) awaitTimeout(step Step) {
	p := s.transactionalProducer(step)
	if p == nil || s.transactionState(p.transactional).TimeoutMillis >= brief {
		return
	}
	delete(s.timers, p.transactional)
	p.superseded = true
	s.until("the timeout of a transaction", func() bool { return s.transactionState(p.transactional).State != "Ongoing" })
	s.awaitMarkers(p.transactional)
}

// describeTransactions: id.
func (s *session) describeTransactions(step Step) {
	s.showAs("DescribeTransactions", s.transactionState(step.Text("id", "x")))
	s.show(s.ask(&kmsg.ListTransactionsRequest{Version: 2, DurationFilterMillis: -1, TransactionalIDPattern: new(s.prefix + ".*")}))
}

// describeProducers: at.
func (s *session) describeProducers(step Step) {
	if at := placeOf(step); s.partition(at).exact() {
		s.show(s.ask(&kmsg.DescribeProducersRequest{
			Topics: []kmsg.DescribeProducersRequestTopic{{Topic: s.prefix + at.topic, Partitions: []int32{at.partition}}},
		}))
	}
}
