package state

import (
	"cmp"
	"math"
	"slices"
)

// This file replays the commands of versions 1 to 5, and reads and writes the checkpoints of versions 1 to 7. No leader
// proposes such operations any more, but none of this can be deleted or changed:
//   - Raft logs and archives hold old commands, whose results enter the hash chain that replicas compare.
//   - An idle partition keeps its old state, and a replica may write a checkpoint in the middle of a replay. Replicas
//     compare that encoding too.
//
// A partition begins with the rules of version 1. Most later rules hold from the first command of their version on
// (adoptRulesOf, isLegacy). A few hold only within the commands of their version (replaysLegacyCommand).

// The versions of commands before VersionSafeguards. All have the same layout.
const (
	versionFirst              Version = 1
	versionProducerExpiry     Version = 2 // the partition records when producers are used, and evicts idle named ones
	versionSubscriptionExpiry Version = 3 // it records when subscriptions are used
	versionWorkQueues         Version = 4 // it has shared subscriptions
	versionKeys               Version = 5 // it has buckets, transactions and queue retention

	// epochBeginVersion stays the first one, because the command has never changed and adopts no rules.
	epochBeginVersion = versionFirst
)

// versionHasKind reports whether a command of a version can be of a kind.
func versionHasKind(v Version, kind byte) bool {
	if v >= VersionSafeguards {
		return true
	}
	return v >= versionFirst && (kind == kindEpochBegin || kind == kindOps)
}

// isLegacy reports whether the partition has not applied any operations of VersionSafeguards or later. It then has no
// markers, log compaction or handled records, and does not delay locks after a recovery.
func (s *State) isLegacy() bool { return !s.safeguards }

// replaysLegacyCommand reports whether the current command is from before VersionSafeguards.
func (s *State) replaysLegacyCommand() bool { return s.cursors.version < VersionSafeguards }

// adoptRulesOf makes the rules of a version hold from now on.
func (s *State) adoptRulesOf(v Version) {
	if v >= versionProducerExpiry {
		s.producers.startTrackingUse()
	}
	if v >= versionSubscriptionExpiry {
		s.cursors.startTrackingUse()
	}
	if v >= VersionSafeguards && s.isLegacy() {
		// Earlier versions did not tell passing from handling, so a record counts only if they would have removed it.
		if !s.Keys.Compacted {
			s.handled = s.doneByAll()
		}
		s.safeguards = true
	}
}

// predates reports whether the partition must refuse an operation because it has not adopted the rules for it.
func (s *State) predates(o Op) bool {
	switch o.code {
	case codeCursorForget, codeRemoveFinished:
		return !s.cursors.tracksUse
	case codeMarkHandled, codeForgetHandled, codeCursorAckFiltered, codeQueueReplay, codeQueueImport, codeKeyClaim, codeTrimHistory:
		return s.isLegacy()
	case codeProducerResume:
		return s.replaysLegacyCommand()
	}
	return false
}

// startTrackingUse starts to record when cursors are used. Existing cursors count as used now.
func (t *cursorTable) startTrackingUse() {
	if t.tracksUse {
		return
	}
	t.tracksUse = true
	for _, c := range t.byName {
		t.touch(c)
	}
}

// startTrackingUse starts to record when producers are used. Existing producers count as used now. Until then,
// the table never forgets a named producer, and refuses all new producers once every place is named.
func (t *producerTable) startTrackingUse() {
	if t.tracksUse {
		return
	}
	all := t.ordered()
	t.tracksUse = true
	for _, p := range all {
		p.used = t.now
		if p.id.Named() {
			t.named.push(p)
		}
	}
}

// legacyOrdered is ordered for a table that does not track use. Its named producers are ordered by ID.
func (t *producerTable) legacyOrdered() []*producer {
	all := make([]*producer, 0, len(t.byID))
	for _, p := range t.byID {
		if p.id.Named() {
			all = append(all, p)
		}
	}
	slices.SortFunc(all, func(a, b *producer) int { return cmp.Compare(a.id, b.id) })
	return t.anonymous.appendTo(all)
}

// legacyResumesProducers reports whether an unknown Kafka producer may continue at any sequence. Before ProducerResume
// existed, it could if it might have been evicted.
func (s *State) legacyResumesProducers() bool {
	return s.replaysLegacyCommand() && s.producers.mayHaveForgotten()
}

// mayHaveForgotten reports whether an anonymous producer may have been evicted. Producers leave the table only to make
// room for others, so it has been full ever since.
func (t *producerTable) mayHaveForgotten() bool {
	return len(t.byID)-t.names-t.keyCount >= t.anonymousRoom(t.names)
}

// withLegacyChain returns r. In a legacy command, the hash chain gets the A of legacy instead.
func (s *State) withLegacyChain(r, legacy Result) Result {
	if s.replaysLegacyCommand() {
		r.chainDelta = legacy.A - r.A
	}
	return r
}

// Chained returns the result as it enters the replicas' hash chain. It differs from r where an earlier release computed
// a wrong A for the same command: the chain must keep that value, but the client need not be told it.
func (r Result) Chained() Result { return Result{Code: r.Code, A: r.A + r.chainDelta, B: r.B} }

// RemovesRecords reports whether a replica may discard some records of a batch and keep the others. A legacy state
// removes only whole batches, because the releases that wrote it take every sparse batch for an empty one.
func (s *State) RemovesRecords() bool { return !s.isLegacy() }

// stepExtendsQueue reports whether a step of the current command gives its queue layoutExtended.
func (s *State) stepExtendsQueue() bool { return s.cursors.version >= versionKeys }

// legacyRoom is Room in a legacy state, where retries count towards MaxOpenJobs and can always be granted.
func (q *Queue) legacyRoom() (grants, firstAttempts int) {
	return math.MaxInt, MaxOpenJobs - len(q.open) - q.retries.count
}

// legacyRetryBytes returns the space that a legacy state reserves in a checkpoint for the reasons of a queue's retries.
func (s *State) legacyRetryBytes(q *Queue) int {
	if s.isLegacy() {
		return q.retries.count * MaxReasonBytes
	}
	return 0
}

// The versions of checkpoints before checkpointSafeguards. Each adds to the one before it.
const (
	checkpointFirst              = 1 // has producers and cursors; named producers are ordered by ID
	checkpointProducerExpiry     = 2 // has the last use of each producer
	checkpointSubscriptionExpiry = 3 // has the last use of each cursor
	checkpointWorkQueues         = 4 // has a queue, or u8 0, after each cursor
	checkpointKeys               = 5 // ends with the summary of the key index
	// checkpointTransactions has u8 1 and that summary if the partition is compacted, else 0; then appendTransactions.
	checkpointTransactions = 6
	// checkpointRemovedRanges has the removed offsets after the cursors; then u8 1 and the fields of version 6, or 0.
	checkpointRemovedRanges = 7
)

// legacyCheckpointVersion returns the oldest version that can hold a legacy state.
func (s *State) legacyCheckpointVersion() uint16 {
	switch {
	case s.HasRemovedRanges(): // both tables track their use, or RemoveFinished would have been refused
		return checkpointRemovedRanges
	case s.transactions.used: // useTransactions has made both tables track their use
		return checkpointTransactions
	case s.Keys.Compacted: // KeysConfigure has made both tables track their use
		return checkpointKeys
	case len(s.cursors.queues) > 0:
		return checkpointWorkQueues
	case s.cursors.tracksUse: // so do the producers
		return checkpointSubscriptionExpiry
	case s.producers.tracksUse:
		return checkpointProducerExpiry
	}
	return checkpointFirst
}

// appendLegacyTables is appendTables for the versions before checkpointSafeguards.
func (s *State) appendLegacyTables(dst []byte, version uint16) []byte {
	dst = appendProducers(dst, &s.producers)
	dst = appendCursors(dst, &s.cursors, version >= checkpointWorkQueues)
	if version == checkpointRemovedRanges {
		dst = appendBool(appendSet(dst, &s.removed), s.transactions.used)
	}
	if s.transactions.used {
		dst = appendBool(dst, s.Keys.Compacted)
	}
	if s.Keys.Compacted {
		dst = s.Keys.AppendCommon(dst)
	}
	if s.transactions.used {
		dst = s.appendTransactions(dst)
	}
	return dst
}

// legacyTables is tables for the versions before checkpointSafeguards.
func (d *decoder) legacyTables(s *State, version uint16) {
	s.producers.tracksUse = version >= checkpointProducerExpiry
	s.cursors.tracksUse = version >= checkpointSubscriptionExpiry
	d.producers(s)
	d.cursors(s, version >= checkpointWorkQueues)
	transactions, compacted := version == checkpointTransactions, version == checkpointKeys
	if version == checkpointRemovedRanges {
		s.removed = d.setInLog(s)
		if s.removed.Empty() {
			d.fail("version %d has no removed offsets", version)
		}
		transactions = d.u8() != 0
	}
	if transactions {
		compacted = d.u8() != 0
	}
	if compacted {
		d.keySummary(s)
	}
	if transactions {
		d.transactions(s)
	}
	d.checkKeySummary(s)
}
