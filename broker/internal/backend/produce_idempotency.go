package backend

import (
	"context"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// useIdempotencyKey replaces the producer by the one that stands for a key of the client's account.
func (pr *Producer) useIdempotencyKey(key string) error {
	if len(key) > protocol.MaxIdempotencyKeyBytes {
		return protocol.Errorf(protocol.CodeInvalidRequest, "an idempotency key may have at most %d bytes", protocol.MaxIdempotencyKeyBytes)
	}
	who := pr.p.who.Load()
	account := who.Account
	if who.InFleet() || pr.limit != nil { // it must not suppress the records of others who share its account
		account = limitedLeaseOwner(who)
	}
	pr.id, pr.epoch = protocol.IdempotentProducer(account, key), protocol.IdempotencyEpoch
	pr.Opened.Producer = pr.id
	return nil
}

// claimKey gives the key its first sequence unless it has one, and reports the result as the next sequence.
func (pr *Producer) claimKey(ctx context.Context, first protocol.Sequence) error {
	pr.p.AwaitPublishQuota(ctx)
	pr.p.meter.AddOverhead(pr.p.who.Load().Quota, coordinatorRecordBytes, 0)
	claimed, err := pr.part.Do(ctx, state.KeyClaim(pr.id, first))
	if err != nil {
		return err
	}
	pr.Opened.NextSequence = protocol.Sequence(claimed.A)
	pr.Opened.Digests = pr.takesDigest()
	return nil
}

// takesDigest reports whether the sequences of an opened idempotency key carry a digest. A key that was first used
// without one keeps its sequences, so that a repeat is recognised across an upgrade.
func (pr *Producer) takesDigest() bool {
	next := pr.Opened.NextSequence
	usedWithout := next > 0 && protocol.FirstIdempotentSequence(uint64(next)) == 0
	return !usedWithout && pr.p.b.cfg.requireLevel(meta.LevelRelease05, "digests of idempotency keys") == nil
}

// ofBroker reports whether the producer is a broker's own. That of an idempotency key is internal too, but serves a
// client.
func (pr *Producer) ofBroker() bool { return pr.id.Internal() && pr.epoch != protocol.IdempotencyEpoch }
