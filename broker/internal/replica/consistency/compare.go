package consistency

import (
	"fmt"

	"github.com/trunkline/trunkline/protocol"
)

// Summary describes one state of a replica. Its layout is part of the protocol between brokers.
type Summary struct {
	// Now is the last command that was applied, and Milestone an earlier one. The hash of a partition is a chain over all commands.
	// That of the metadata covers one command, and its index is 0 from a snapshot until the next command.
	Now, Milestone Mark
	// Next counts the items that were ever appended: the records of a partition, or the topics of the metadata. Last is the digest
	// of item Next-1.
	Next uint64
	Last Digest
	// Counters never decrease as commands are applied. The first is 0 only in an empty replica.
	Counters [2]uint64
	// Tables is the digest of the whole state without the records.
	Tables Digest
}

func (s *Summary) empty() bool { return s.Now.Index == 0 && s.Counters[0] == 0 }

// Replica is a local state machine. Its methods may be called from any goroutine.
type Replica interface {
	// Applied returns Summary.Now.Index cheaply.
	Applied() uint64
	// Summary describes the current state. It leaves Tables out unless tables is set.
	Summary(tables bool) Summary
	// HashAt is History.At.
	HashAt(index uint64) (hash Digest, known bool)
	// ItemAt returns the digest of an item (see Summary.Next), or zero if the replica does not have it.
	ItemAt(position uint64) Digest
}

// outcome is what a comparison showed. A higher one overrides a lower one. The numbers are sent between brokers.
type outcome uint8

const (
	unknown       outcome = 0 // a replica is missing or starting, or the peer did not answer
	inconclusive  outcome = 1 // the replicas have no index in common, and nothing else contradicts
	sameMilestone outcome = 2 // they agree up to verdict.Index
	samePrefix    outcome = 3 // one is an earlier or the same state of the other
	identical     outcome = 4 // their tables are equal too

	otherTables   outcome = 16
	otherProgress outcome = 17
	otherCommands outcome = 18
	otherItems    outcome = 19
)

func (o outcome) differs() bool { return o >= otherTables }

// verdict is an outcome and the index or position that it is about.
type verdict struct {
	Outcome outcome
	Index   uint64
}

// stronger returns the verdict that counts.
func stronger(a, b verdict) verdict {
	if b.Outcome > a.Outcome {
		return b
	}
	return a
}

// reason describes a difference for the operator.
func (v verdict) reason(tp protocol.TopicPartition) string {
	switch {
	case v.Outcome == otherTables:
		return fmt.Sprintf("they have different state at Raft index %d", v.Index)
	case v.Outcome == otherProgress:
		return "each has changes that the other lacks"
	case v.Outcome == otherItems && tp.Topic == 0:
		return fmt.Sprintf("they have different topics with ID %d", v.Index)
	case v.Outcome == otherItems:
		return fmt.Sprintf("they have different records at offset %d", v.Index)
	}
	return fmt.Sprintf("they applied different commands at or before Raft index %d", v.Index)
}

// compareSummaries compares a peer's summary with the local replica r, whose summary is own. If chained is set, an equal hash proves that all
// earlier commands were equal too.
func compareSummaries(r Replica, own, peer *Summary, chained bool) verdict {
	if own.empty() || peer.empty() {
		return verdict{Outcome: samePrefix}
	}
	v := verdict{Outcome: inconclusive}
	for _, m := range [...]Mark{peer.Milestone, peer.Now} {
		hash, known := r.HashAt(m.Index)
		switch {
		case m.Index == 0 || !known:
		case hash != m.Hash:
			v = stronger(v, verdict{otherCommands, m.Index})
		case chained && m == peer.Now:
			v = stronger(v, verdict{samePrefix, m.Index})
		case chained:
			v = stronger(v, verdict{sameMilestone, m.Index})
		}
	}
	if v.Outcome != samePrefix && peer.Last != (Digest{}) && peer.Next <= own.Next {
		if item := r.ItemAt(peer.Next - 1); item != (Digest{}) && item != peer.Last {
			return verdict{otherItems, peer.Next - 1}
		}
	}
	if !ordered(own, peer) {
		v = stronger(v, verdict{Outcome: otherProgress})
	}
	switch {
	case own.Tables == Digest{} || peer.Tables == Digest{}:
	case own.Tables == peer.Tables:
		v = stronger(v, verdict{identical, own.Now.Index})
	case own.Now.Index == peer.Now.Index && own.Now.Index != 0:
		v = stronger(v, verdict{otherTables, own.Now.Index})
	}
	return v
}

// ordered reports whether the counters allow one summary to be an earlier state of the other.
func ordered(a, b *Summary) bool {
	return a.precedes(b) || b.precedes(a)
}

func (s *Summary) precedes(later *Summary) bool {
	return (s.Now.Index <= later.Now.Index || later.Now.Index == 0) &&
		s.Next <= later.Next && s.Counters[0] <= later.Counters[0] && s.Counters[1] <= later.Counters[1]
}
