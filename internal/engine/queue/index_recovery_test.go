package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// manage cancels a message, or makes it due now.
func (c *cluster) manage(action wire.MessageAction, o protocol.Offset) error {
	r := &wire.ManageMessages{Topic: topic, Action: action, Offsets: []protocol.Offset{o}, DeliverAt: uint64(time.Now().UnixMilli())}
	_, err := c.m.Messages(c.t.Context(), r, nil)
	return err
}

// TestReloadAfterCancellingUnindexedMessage checks that a reload does not mistake the cancelled message for a pregrant.
func TestReloadAfterCancellingUnindexedMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, failOnErrorLog(t))
		w := c.worker(1, &wire.Policy{Ordered: true})
		q, resume := c.m.queue(firstPartition, "work"), make(chan struct{})
		q.submit(func() { <-resume })
		synctest.Wait()
		c.publishMany(3*maxScan, text("", "later", attr.DeliverAt, after(time.Hour)))
		c.publish(0, text("", "cancelled", attr.ReceiptTo, "receipts"), text("", "ready"))
		go func() { _ = c.manage(wire.ActionCancel, 3*maxScan) }() // the worker shows whether it took effect
		synctest.Wait()
		q.submit(q.requestReload)
		close(resume)
		require.Equal(t, []string{"ready"}, values(w.next(1)))
	})
}

// TestRescheduledMessageKeepsOrderDuringRebuild elects a leader that has no index.
func TestRescheduledMessageKeepsOrderDuringRebuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, failOnErrorLog(t))
		policy := &wire.Policy{Ordered: true}
		c.worker(0, policy)
		c.publishMany(maxScan, text("", "later", attr.DeliverAt, after(time.Hour)))
		c.publish(0, text("k", "first"), text("k", "second", attr.DeliverAt, after(time.Hour)))
		require.NoError(t, c.manage(wire.ActionReschedule, maxScan+1))
		c.elect()
		require.Equal(t, []string{"first"}, values(c.worker(1, policy).next(1)))
	})
}

// TestRetryExpiresDuringRebuild covers a message that the leader loads before its index finds it expired.
func TestRetryExpiresDuringRebuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, p := receiptCluster(t)
		c.publish(0, text("k", "code", attr.ExpiresAt, after(time.Minute), attr.ReceiptTo, "receipts"))
		w := c.worker(1, &wire.Policy{Ordered: true})
		w.settle(wire.VerdictNack, 3_600_000, "", w.next(1)...)
		c.m.Close()
		time.Sleep(2 * time.Minute)
		c.elect()
		time.Sleep(time.Second)
		require.Len(t, p.records(t, "receipts"), 1)
	})
}

// TestSeekForgetsRemovalRequest covers an operator who extends the retention just in time and then replays the topic.
func TestSeekForgetsRemovalRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, failOnErrorLog(t))
		c.publish(0, text("", "old"))
		c.worker(0, nil).Close()
		c.m.Release(firstPartition, 1, 0)
		time.Sleep(time.Second)
		_, err := c.partitions[0].DoAtomic(t.Context(), append(state.CursorSeek("work", 0), state.QueueOpen("work", 0, nil))...)
		require.NoError(t, err)
		c.m.Reload(firstPartition, "work")
		require.Equal(t, []string{"old"}, values(c.worker(1, nil).next(1)))
	})
}
