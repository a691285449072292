package state

import (
	"cmp"
	"encoding/binary"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// KeysConfigure gives a partition a key index, or changes its settings. From then on its batches go to
// [State.AppendKeys]. Only an empty partition can become a bucket. Any can change to the other modes.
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

// KeysBarrier changes no key by itself. Its answer shows that all earlier operations are applied, and that the clock of
// the key index has advanced.
func KeysBarrier() Op { return LeaseRevoke(0) }

// ChangesKeys reports whether the operation is for [State.ApplyKeys].
func (o Op) ChangesKeys() bool {
	return o.code >= codeKeysConfigure && o.code <= codeLeaseRevoke || o.code == codeKeysBackfill
}

// DeletesKeys reports whether the operation is a sweep, which appends up to keyindex.MaxTombstoneBytes.
func (o Op) DeletesKeys() bool { return o.code == codeKeysExpire || o.code == codeLeaseRevoke }

// ApplyKeys applies an operation for which ChangesKeys is true. If it deletes keys, it returns their tombstones as a
// stamped batch, which the caller must append to the log. An error comes from the store, and is final for the replica.
func (s *State) ApplyKeys(store keyindex.Store, o Op, leaderMs int64) (r Result, tombstones []byte, err error) {
	be, b := binary.BigEndian, o.payload
	k := s.beginKeyOperation(store, leaderMs)
	x := k.index()
	if o.code == codeKeysConfigure {
		if c, ok := keyindex.ParseConfig(b); ok && s.configureKeys(x, c) {
			return Result{}, nil, cmp.Or(k.err, x.Finish())
		}
	}
	if !s.Keys.Compacted {
		return Result{Code: protocol.CodeInvalidRequest}, nil, nil
	}
	var deleted []keyindex.Write
	switch {
	case o.code == codeKeysExpire && s.Held():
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
	k.appendTombstones(x, deleted)
	return r, k.batches, cmp.Or(k.err, x.Finish())
}

// AppendKeys is [State.Append] for a compacted partition. The batch b has the header h. Whatever becomes of it, the
// caller must first append the stamped tombstones to the log. An error comes from the store, and is final for the
// replica.
//
// A batch whose condition or lease fails is rejected: it stays out of the log, but uses up its sequence numbers, and a
// repeat gets the same answer. A batch that is malformed or does not fit is refused like any other, and so
// is one that writes a key on which an open transaction depends.
func (s *State) AppendKeys(store keyindex.Store, b []byte, h *batch.Header, leaderMs int64) (r Result, ok bool, tombstones []byte, err error) {
	k := s.beginKeyOperation(store, leaderMs)
	switch {
	case s.Held(): // even a write that is refused later would first delete the keys that are due
		r = s.refusedWhileImporting()
	case !s.Keys.IsBucket():
		r, ok, err = s.appendToLog(k, b, h)
	case s.concernsTransaction(h):
		r, err = s.appendIntent(k, b, h)
	default:
		r, ok, err = s.appendIndexed(k, b, h)
	}
	return r, ok, k.batches, cmp.Or(k.err, err)
}

// appendIndexed is AppendKeys for a batch outside any transaction, while the index is current.
func (s *State) appendIndexed(k *keyOperation, b []byte, h *batch.Header) (Result, bool, error) {
	// A client takes a new identity after each refusal. A new producer is therefore admitted last, or the refusals of a
	// full partition would evict the producers that are in use.
	var p *producer
	var r Result
	known := s.producers.find(h.Producer, h.ProducerEpoch) != nil
	continuesNative := h.BaseSequence != 0 && !h.HasKafkaSequence()
	if known || continuesNative || h.Sparse {
		p, r, _ = s.admit(h)
		if p == nil {
			return r, false, nil
		}
	}
	writes, invalid := s.decodeWrites(b)
	if invalid != nil {
		//nolint:nilerr // the replica can continue
		return Result{Code: protocol.CodeInvalidRequest, B: refusedByIndex}, false, nil
	}
	if s.transactions.locks.blocks(writes) {
		return refusal(protocol.CodeOverloaded, keyLocked), false, nil
	}
	x := k.index()
	k.deleteEnded(x, writes)
	code := x.Rejects(writes)
	if code == 0 {
		code = k.admitLocks(x, writes)
	}
	rejects := code != 0 && !injected.Bug("bug.ignore-conditions")
	if !rejects {
		switch k.makeRoom(x, writes, intentSize{}) {
		case protocol.CodeLimitExceeded:
			return Result{Code: protocol.CodeLimitExceeded, B: refusedByIndex}, false, x.Finish()
		case protocol.CodeOverloaded:
			return refusal(protocol.CodeOverloaded, roomPending), false, x.Finish()
		}
	}
	if p == nil {
		p, r, _ = s.admit(h)
		if p == nil {
			return r, false, x.Finish()
		}
	}
	if rejects {
		p.record(rejectedBit+protocol.Offset(code), uint64(h.Count))
		return rejection(code), false, x.Finish()
	}
	r = s.placeCommitted(p, h, k.leaderMs)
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
	case r.Code == 0:
		return nil
	case !o.ChangesKeys() && (!o.IsAppend() || r.B != refusedByIndex): // the index did not refuse it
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
