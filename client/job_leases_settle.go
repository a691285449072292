package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// settlementsPerFrame always fit into one frame.
const settlementsPerFrame = 100

// ErrSettlementUnknown accompanies the error of a [Client.SettleLeases] that may have settled some of its leases.
var ErrSettlementUnknown = errors.New("some of the leases may be settled")

// LeaseVerdict says what [Client.SettleLeases] does with messages.
type LeaseVerdict struct {
	verdict wire.Verdict
	after   time.Duration
	reason  string
}

// AckLease marks messages as done.
func AckLease() LeaseVerdict { return LeaseVerdict{verdict: wire.VerdictAck} }

// RetryLease marks attempts as failed. The messages are retried after a delay, or according to the policy if it is 0.
func RetryLease(delay time.Duration, reason string) LeaseVerdict {
	return LeaseVerdict{wire.VerdictNack, delay, reason}
}

// RejectLease marks messages as permanently failed; see [Worker.Reject].
func RejectLease(reason string) LeaseVerdict {
	return LeaseVerdict{verdict: wire.VerdictReject, reason: reason}
}

// ExtendLease makes leases end after d from now. If d is 0, each restarts with its last length, or with the policy's if
// that is longer.
func ExtendLease(d time.Duration) LeaseVerdict {
	return LeaseVerdict{verdict: wire.VerdictExtend, after: d}
}

// SettleLeases applies a verdict to messages from [Client.LeaseJobs], and returns once that is committed. It returns
// the leases that had already ended, whose messages other workers may receive. The call is safe to repeat. If it
// fails, it has had no effect unless the error matches [ErrSettlementUnknown].
func (c *Client) SettleLeases(ctx context.Context, topic, subscription string, v LeaseVerdict, leases ...JobLease) (stale []JobLease, err error) {
	for _, l := range leases {
		if l.Subscription != subscription {
			return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the lease of %s belongs to subscription %q", l.ID, l.Subscription)
		}
	}
	if err := c.checkSettlement(ctx, topic, subscription, v); err != nil {
		return nil, err
	}
	s := &settlement{LeaseVerdict: v, subscription: subscription}
	if stale, err = c.settleLeases(ctx, topic, s, leases); err != nil && s.sent.Load() {
		err = fmt.Errorf("%w (%w)", err, ErrSettlementUnknown)
	}
	return stale, err
}

// settlement is a verdict on its way to the leaders.
type settlement struct {
	LeaseVerdict
	subscription string
	sent         atomic.Bool // a broker may have received it
}

// checkSettlement also checks that the subscription is shared, because opening a work stream would make it so.
func (c *Client) checkSettlement(ctx context.Context, topic, subscription string, v LeaseVerdict) error {
	setsLease := v.verdict == wire.VerdictExtend && v.after != 0
	if setsLease && (v.after < minLease || v.after > maxLease) {
		return protocol.Errorf(protocol.CodeInvalidRequest, "a lease must last between %v and %v", minLease, maxLease)
	}
	_, err := c.Admin().SubscriptionPolicy(ctx, topic, subscription)
	return err
}

var errLeasesSettled = errors.New("the leases are settled")

// settleLeases asks all leaders at once, so that a partition without one does not hold up the others.
func (c *Client) settleLeases(ctx context.Context, topic string, v *settlement, pending []JobLease) (stale []JobLease, _ error) {
	t, err := c.cluster.Topic(ctx, topic)
	if err != nil {
		return nil, fmt.Errorf("trunkline: settle: %w", c.closedOr(err))
	}
	defer c.cluster.Release(topic)
	ids := xslices.Map(pending, func(l JobLease) MessageID { return l.ID })
	removed := func(id MessageID) bool { return lacksPartition(t, id) }
	t, err = c.refreshForIDs(ctx, t, ids)
	if err == nil {
		err = checkMessageIDs(t, slices.DeleteFunc(ids, removed))
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: settle: %w", err)
	}
	byLeader := map[protocol.BrokerID][]JobLease{}
	for _, l := range pending {
		if removed(l.ID) {
			stale = append(stale, l)
			continue
		}
		leader, _ := c.cluster.Leader(protocol.TopicPartition{Topic: t.ID, Partition: l.ID.Partition})
		byLeader[leader.Broker] = append(byLeader[leader.Broker], l)
	}
	var group errgroup.Group
	found := make([][]JobLease, len(byLeader))
	for i, leases := range slices.Collect(maps.Values(byLeader)) {
		group.Go(func() (err error) {
			found[i], err = c.settleAtLeader(ctx, t, v, leases)
			return err
		})
	}
	err = group.Wait()
	return append(stale, slices.Concat(found...)...), err
}

// lacksPartition reports whether a promotion or a rewind has undone the addition of a message's partition, which ends
// its lease.
func lacksPartition(t *wire.TopicInfo, id MessageID) bool {
	return id.Topic == t.ID && int64(id.Partition) >= int64(len(t.Partitions))
}

// settleAtLeader settles leases that had one leader, and follows those that move to others. It modifies pending.
func (c *Client) settleAtLeader(ctx context.Context, t *wire.TopicInfo, v *settlement, pending []JobLease) (stale []JobLease, _ error) {
	for len(pending) > 0 {
		first := pending[0]
		follow := cluster.Follow{Partition: protocol.TopicPartition{Topic: t.ID, Partition: first.ID.Partition}, Stay: true}
		err := c.cluster.Run(ctx, follow, func(ctx context.Context, cn *conn.Conn, leader cluster.Leader) (bool, error) {
			led := xslices.Filter(pending, func(l JobLease) bool {
				own, _ := c.cluster.Leader(protocol.TopicPartition{Topic: t.ID, Partition: l.ID.Partition})
				return l == first || own.Broker == leader.Broker
			})
			codes, err := sendSettlements(ctx, cn, &wire.WorkOpen{Topic: t.ID, Subscription: v.subscription, Worker: "settle", Broker: leader.Broker}, v, led)
			if err != nil {
				return false, err
			}
			final := func(code protocol.Code) bool { return code == 0 || code == protocol.CodeStaleActivation }
			stale = append(stale, xslices.Filter(led, func(l JobLease) bool { return codes[l] == protocol.CodeStaleActivation })...)
			pending = slices.DeleteFunc(pending, func(l JobLease) bool { code, sent := codes[l]; return sent && final(code) })
			if !final(codes[first]) {
				return false, cluster.Retry(protocol.Errorf(codes[first], "partition %d did not take the verdict", first.ID.Partition))
			}
			return true, cluster.Stop(errLeasesSettled)
		})
		if errors.Is(err, errLeasesSettled) {
			continue
		}
		image, _ := c.cluster.Image()
		if current, ok := image.Topic(t.Name); !ok || !lacksPartition(current, first.ID) {
			return stale, fmt.Errorf("trunkline: settle: %w", c.closedOr(err))
		}
		stale, pending = append(stale, first), pending[1:]
	}
	return stale, nil
}

// sendSettlements returns a broker's answer for each lease. It aborts its stream, because a stream that ends cleanly
// releases the messages that it has extended.
func sendSettlements(ctx context.Context, cn *conn.Conn, open *wire.WorkOpen, v *settlement, leases []JobLease) (map[JobLease]protocol.Code, error) {
	st, err := cn.OpenStream(ctx)
	if err != nil {
		return nil, err
	}
	defer st.Abort()
	defer context.AfterFunc(ctx, st.Abort)()
	if err := st.WriteFrame(protocol.KindWorkOpen, open); err != nil {
		return nil, err
	}
	if _, err := st.Expect(protocol.KindWorkOpenOK); err != nil {
		return nil, err
	}
	v.sent.Store(true)
	codes, unanswered := make(map[JobLease]protocol.Code, len(leases)), 0
	for some := range slices.Chunk(leases, settlementsPerFrame) {
		frame := wire.Settle{Commit: true}
		for _, l := range some {
			codes[l] = 0
			frame.Items = append(frame.Items, wire.Settlement{
				Partition: l.ID.Partition, From: l.ID.Offset, Count: 1, Lease: l.Number, Verdict: v.verdict, Millis: millisOrNone(v.after), Text: truncateText(v.reason),
			})
		}
		if err := st.WriteFrame(protocol.KindSettle, &frame); err != nil {
			return nil, err
		}
		unanswered++
	}
	for unanswered > 0 {
		var answer wire.Settled
		body, err := st.Expect(protocol.KindSettled)
		if err == nil {
			err = answer.Decode(body)
		}
		if err != nil {
			return nil, err
		}
		for _, s := range answer.Stale {
			codes[JobLease{MessageID{open.Topic, s.Partition, s.From}, s.Lease, open.Subscription}] = s.Code
		}
		unanswered -= int(answer.Frames)
	}
	return codes, nil
}
