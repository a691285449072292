package state

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// admitKafka is admit by Kafka's rules: the sequence restarts at 0 with each epoch, and wraps around, while the table
// counts on in 64 bits. Only a batch may begin an epoch. ProducerOpen would keep the old sequence, and the new epoch's
// batches would count as duplicates.
func (s *State) admitKafka(h *batch.Header) (*producer, Result, bool) {
	if h.Producer == 0 || h.BaseSequence >= batch.KafkaSequences {
		return nil, Result{Code: protocol.CodeInvalidRequest}, false
	}
	p := s.producers.byID[h.Producer]
	switch {
	case p == nil:
		return s.admitNewKafka(h)
	case p.fences(h.ProducerEpoch):
		return nil, Result{Code: protocol.CodeProducerFenced, A: uint64(p.epoch)}, false
	case h.ProducerEpoch > p.epoch && h.BaseSequence != 0:
		return nil, Result{Code: protocol.CodeOutOfSequence}, false
	case h.ProducerEpoch > p.epoch:
		p.epoch, p.next, p.runs = h.ProducerEpoch, 0, nil
	}
	s.producers.touch(p)
	behind := (p.next - h.BaseSequence) % batch.KafkaSequences
	switch {
	case behind == 0 || bug("bug.skip-dedupe") && behind <= p.next:
		return p, Result{}, true
	case behind > min(p.next, batch.KafkaSequences/2) || behind < protocol.Sequence(h.Count): // it is ahead, or overlaps the end
		return nil, Result{Code: protocol.CodeOutOfSequence, A: uint64(p.next % batch.KafkaSequences)}, false
	}
	return nil, p.duplicate(p.next-behind, h.Count), false
}

// admitNewKafka admits a producer that is not in the table. A first sequence other than 0 means that the batch has
// overtaken an earlier one, which accepting it would lose. But a producer that was evicted must be able to continue,
// because some clients cannot recover from a refusal. The caller must record the batch: a checkpoint cannot hold a
// producer that has a sequence but no run.
func (s *State) admitNewKafka(h *batch.Header) (*producer, Result, bool) {
	if h.BaseSequence != 0 && !s.producers.mayHaveForgotten() {
		return nil, Result{Code: protocol.CodeOutOfSequence}, false
	}
	p := s.producers.admit(h.Producer, h.ProducerEpoch)
	if p == nil {
		return nil, Result{Code: protocol.CodeLimitExceeded}, false
	}
	p.next = h.BaseSequence
	return p, Result{}, true
}
