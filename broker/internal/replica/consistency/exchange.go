package consistency

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// The fields of a comparison are fixed and big-endian. The answer has one entry for each entry of the request, in the same order.
//
//	request: u64 0 | u8 kindCompare | entries
//	answer:  u16 code, 0: fine | entries, or else the reason
const (
	kindCompare = 1
	// maxEntries keeps a request below the limit of a fetch.
	maxEntries = 4096
)

var requestPrefix = []byte{8: kindCompare}

// entry is what one broker says about one replica.
type entry struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Ready     bool // the replica runs and has replayed its log; otherwise Summary is zero
	Diverged  bool // the sender has proved that its replica differs from some other one
	Summary   Summary
	Verdict   verdict // only in an answer
}

func (e *entry) tp() protocol.TopicPartition {
	return protocol.TopicPartition{Topic: e.Topic, Partition: e.Partition}
}

var entrySize = binary.Size(entry{})

// IsRequest reports whether a fetch request is one for Checker.Answer.
func IsRequest(request []byte) bool { return bytes.HasPrefix(request, requestPrefix) }

func encode(prefix []byte, entries []entry) []byte {
	b, _ := binary.Append(bytes.Clone(prefix), binary.BigEndian, entries) // entries have a fixed size
	return b
}

func decode(b []byte) ([]entry, error) {
	if len(b)%entrySize != 0 {
		return nil, fmt.Errorf("a comparison of %d bytes", len(b))
	}
	entries := make([]entry, len(b)/entrySize)
	_, err := binary.Decode(b, binary.BigEndian, entries)
	return entries, err
}

// describe returns the entry of a local replica. The replica is nil unless it is ready. tables is asked whether to hash them.
func (c *Checker) describe(tp protocol.TopicPartition, tables func(Replica) bool) (entry, Replica) {
	e := entry{Topic: tp.Topic, Partition: tp.Partition, Diverged: c.ledger.proved(tp)}
	r := c.cfg.Cluster.Replica(tp)
	if r != nil {
		e.Ready, e.Summary = true, r.Summary(tables(r))
	}
	return e, r
}

// Answer serves the request of a peer.
func (c *Checker) Answer(from protocol.BrokerID, request []byte) []byte {
	began := time.Now()
	entries, err := decode(request[len(requestPrefix):])
	if err != nil {
		return append(binary.BigEndian.AppendUint16(nil, uint16(protocol.CodeInternal)), err.Error()...)
	}
	for i := range entries {
		theirs := &entries[i]
		own, r := c.describe(theirs.tp(), func(r Replica) bool {
			applied, other := r.Applied(), theirs.Summary.Now.Index
			return theirs.Summary.Tables != Digest{} && (applied == other || applied == 0 || other == 0)
		})
		own.Verdict = c.conclude(from, r, &own, theirs, began)
		own.Diverged = c.ledger.proved(own.tp())
		entries[i] = own
	}
	return encode([]byte{0, 0}, entries)
}

// conclude judges a peer's entry and records the result.
func (c *Checker) conclude(peer protocol.BrokerID, r Replica, own, theirs *entry, began time.Time) verdict {
	tp, v := own.tp(), theirs.Verdict
	if own.Ready && theirs.Ready {
		v = stronger(v, compareSummaries(r, &own.Summary, &theirs.Summary, tp.Topic != 0))
	}
	if (v.Outcome.differs() || theirs.Diverged) && !c.shares(tp, peer) {
		return v // a replica that was moved away must not hold up the others
	}
	// Entries that changed nothing leave equal states, but the replica still cannot follow until a copy is chosen.
	if !v.Outcome.differs() && c.cfg.RefusesLeader != nil && c.cfg.RefusesLeader(tp) {
		return v
	}
	if c.ledger.record(tp, peer, v, theirs.Diverged, own.Summary.Now.Index, began) {
		c.Trigger()
	}
	return v
}

// comparison is the result for one replica.
type comparison struct {
	verdict
	applied uint64 // by the local replica
}

// exchange compares replicas with a peer in one request. tables is asked for each whether to hash them.
func (c *Checker) exchange(ctx context.Context, peer protocol.BrokerID, tps []protocol.TopicPartition,
	tables func(protocol.TopicPartition, Replica) bool) ([]comparison, error) {
	began := time.Now()
	own, replicas := make([]entry, len(tps)), make([]Replica, len(tps))
	for i, tp := range tps {
		own[i], replicas[i] = c.describe(tp, func(r Replica) bool { return tables(tp, r) })
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	answer, err := c.cfg.Fetch(ctx, peer, encode(requestPrefix, own))
	if err != nil {
		return nil, err
	}
	theirs, err := parseAnswer(answer, own)
	if err != nil {
		return nil, err
	}
	out := make([]comparison, len(tps))
	for i := range tps {
		out[i] = comparison{c.conclude(peer, replicas[i], &own[i], &theirs[i], began), own[i].Summary.Now.Index}
		c.comparisons[out[i].Outcome.result()].Inc()
	}
	return out, nil
}

func parseAnswer(b []byte, asked []entry) ([]entry, error) {
	if len(b) < 2 {
		return nil, errors.New("an empty answer to a comparison")
	}
	if code := protocol.Code(binary.BigEndian.Uint16(b)); code != 0 {
		return nil, protocol.Errorf(code, "%s", b[2:])
	}
	entries, err := decode(b[2:])
	if err == nil && len(entries) != len(asked) {
		err = fmt.Errorf("%d replicas in the answer to a comparison of %d", len(entries), len(asked))
	}
	return entries, err
}
