package state

import (
	"encoding/binary"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// KeysConfigure gives a partition a key index, or changes its settings. From then on its batches go to
// [State.AppendKeys]. Only an empty partition can become a bucket. Any can change to the other modes, which need
// VersionSafeguards. The operations in this file otherwise need VersionKeys.
func KeysConfigure(c keyindex.Config) Op { return Op{codeKeysConfigure, c.Append(nil)} }

// KeysExpire deletes some of the keys and tombstones that are due at the leader's time; see [keyindex.Index.Sweep].
// Result: the number of keys deleted | 0.
func KeysExpire() Op { return Op{code: codeKeysExpire} }

// LeaseGrant creates a lease.
func LeaseGrant(l keyindex.Lease) Op {
	b := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, uint64(l.ID)), l.TTLMillis)
	return Op{codeLeaseGrant, append(b, l.Owner...)}
}

// LeaseRevoke ends a lease and deletes its keys. It succeeds if the lease has already ended.
func LeaseRevoke(id protocol.LeaseID) Op {
	return Op{codeLeaseRevoke, binary.BigEndian.AppendUint64(nil, uint64(id))}
}

// ChangesKeys reports whether the operation is for [State.ApplyKeys].
func (o Op) ChangesKeys() bool {
	return o.code >= codeKeysConfigure && o.code <= codeLeaseRevoke || o.code == codeKeysBackfill
}

// DeletesKeys reports whether the operation may append tombstones.
func (o Op) DeletesKeys() bool { return o.code == codeKeysExpire || o.code == codeLeaseRevoke }

// ApplyKeys applies an operation for which ChangesKeys is true. If it deletes keys, it returns their tombstones as a
// stamped batch, which the caller must append to the log. An error comes from the store, and is final for the replica.
func (s *State) ApplyKeys(store keyindex.Store, o Op, leaderMs int64) (r Result, tombstones []byte, err error) {
	be, b := binary.BigEndian, o.payload
	x := keyindex.Begin(store, &s.Keys)
	if o.code == codeKeysConfigure {
		if c, ok := keyindex.ParseConfig(b); ok && s.configureKeys(x, c) {
			return Result{}, nil, x.Finish()
		}
	}
	if !s.Keys.Compacted {
		return Result{Code: protocol.CodeInvalidRequest}, nil, nil
	}
	var deleted []keyindex.Write
	switch {
	case o.code == codeKeysExpire && s.Keys.IsBucket():
		deleted = x.Sweep(leaderMs)
		r.A = uint64(len(deleted))
	case o.code == codeKeysExpire:
		deleted = s.sweepLog(x, leaderMs)
		r.A = uint64(len(deleted))
	case o.code == codeKeysBackfill && s.Keys.Mode == keyindex.Log:
		x.Backfill(b, s.logPosition())
	case o.code == codeLeaseGrant && len(b) >= 12 && be.Uint64(b) != 0:
		r.Code = x.Grant(keyindex.Lease{ID: protocol.LeaseID(be.Uint64(b)), TTLMillis: be.Uint32(b[8:]), Owner: string(b[12:])})
	case o.code == codeLeaseRevoke && len(b) == 8:
		deleted = x.Revoke(protocol.LeaseID(be.Uint64(b)), leaderMs)
	default:
		r.Code = protocol.CodeInvalidRequest
	}
	if len(deleted) > 0 {
		if tombstones, err = s.appendTombstones(x, deleted, leaderMs); err != nil {
			return r, nil, err
		}
	}
	return r, tombstones, x.Finish()
}

// appendTombstones builds a batch without a producer. It is not compressed, so all replicas build the same bytes.
func (s *State) appendTombstones(x *keyindex.Index, deleted []keyindex.Write, leaderMs int64) ([]byte, error) {
	builder := batch.NewBuilder(batch.None)
	for i := range deleted {
		if err := builder.Add(deleted[i].Record); err != nil {
			return nil, err
		}
	}
	b, err := builder.Build(nil, 0, 0, 0)
	if err != nil {
		return nil, err
	}
	h := batch.Header{Length: uint32(len(b)), Count: uint32(len(deleted))}
	s.place(&h, leaderMs)
	s.noteCommitted(s.Next)
	batch.Stamp(b, h.BaseOffset, h.Epoch, h.AppendTime)
	x.Append(&h, deleted)
	return b, nil
}

// AppendKeys is [State.Append] for a compacted partition. The batch b has the header h. An error comes from the store,
// and is final for the replica.
//
// A batch whose condition or lease fails is rejected: it stays out of the log, but uses up its sequence numbers, and a
// repeat gets the same answer. A batch that is malformed or does not fit is refused like any other, and so
// is one that writes a key on which an open transaction depends.
func (s *State) AppendKeys(store keyindex.Store, b []byte, h *batch.Header, leaderMs int64) (Result, bool, error) {
	if !s.Keys.IsBucket() {
		return s.appendToLog(store, b, h, leaderMs)
	}
	if s.concernsTransaction(h) {
		r, err := s.appendIntent(store, b, h, leaderMs)
		return r, false, err
	}
	return s.appendIndexed(store, b, h, leaderMs)
}

// appendIndexed is AppendKeys for a batch outside any transaction, while the index is current.
func (s *State) appendIndexed(store keyindex.Store, b []byte, h *batch.Header, leaderMs int64) (Result, bool, error) {
	// A client takes a new identity after each refusal. A new producer is therefore admitted last, or the refusals of a
	// full partition would evict the producers that are in use.
	var p *producer
	var r Result
	if s.producers.byID[h.Producer] != nil || h.BaseSequence != 0 && !h.HasKafkaSequence() || h.Sparse {
		if p, r, _ = s.admit(h); p == nil {
			return r, false, nil
		}
	}
	writes, invalid := s.decodeWrites(b)
	if invalid != nil {
		return Result{Code: protocol.CodeInvalidRequest, B: refusedByIndex}, false, nil //nolint:nilerr // the replica can continue
	}
	if s.transactions.locks.blocks(writes) {
		return refusal(protocol.CodeOverloaded, keyLocked), false, nil
	}
	x := keyindex.Begin(store, &s.Keys)
	code := x.Rejects(writes)
	rejects := code != 0 && !bug("bug.ignore-conditions")
	if !rejects && !x.Fits(&batch.Header{Epoch: s.Epoch, AppendTime: max(leaderMs, s.LastAppend)}, writes) {
		return Result{Code: protocol.CodeLimitExceeded, B: refusedByIndex}, false, x.Finish()
	}
	if p == nil {
		if p, r, _ = s.admit(h); p == nil {
			return r, false, x.Finish()
		}
	}
	if rejects {
		p.record(rejectedBit+protocol.Offset(code), uint64(h.Count))
		return rejection(code), false, x.Finish()
	}
	r = s.placeCommitted(p, h, leaderMs)
	x.Append(h, writes)
	return r, true, x.Finish()
}

func (s *State) decodeWrites(b []byte) ([]keyindex.Write, error) {
	if s.Keys.IsBucket() {
		return keyindex.Decode(b, nil)
	}
	return keyindex.DecodeLog(b), nil
}

// Values of Result.B for an append.
const (
	rejected       = 2 // Code is 0, and A is the reason
	refusedByIndex = 3
)

func rejection(reason protocol.Code) Result { return Result{A: uint64(reason), B: rejected} }

// Rejected returns the reason why an append was rejected, or 0 if it was not; see [State.AppendKeys].
func (r Result) Rejected() protocol.Code {
	if r.Code != 0 || r.B != rejected {
		return 0
	}
	return protocol.Code(r.A)
}

// keysErr describes a refusal that concerns the key index, and returns nil for all other results.
func (r Result) keysErr(o Op) *protocol.Error {
	switch {
	case r.Code == 0 || !o.ChangesKeys() && (!o.IsAppend() || r.B != refusedByIndex):
		return nil
	case r.Code == protocol.CodeLimitExceeded && o.IsAppend():
		return protocol.Errorf(r.Code, "the partition is full: delete keys, or raise the topic's size limit")
	case r.Code == protocol.CodeLimitExceeded:
		return protocol.Errorf(r.Code, "the partition has as many leases as it can have")
	case r.Code == protocol.CodeLeaseNotFound:
		return protocol.Errorf(r.Code, "the lease has ended")
	case r.Code == protocol.CodeInUse:
		return protocol.Errorf(r.Code, "another lease has the same ID")
	case o.IsAppend():
		return protocol.Errorf(r.Code, "the topic is compacted, so every record needs a key of at most %d bytes and valid key options", protocol.MaxKeyBytes)
	}
	return protocol.Errorf(r.Code, "the partition is not compacted, or the operation is malformed")
}
