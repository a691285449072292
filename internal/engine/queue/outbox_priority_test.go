package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestOutputsAreNoMoreUrgentThanTheirIdentityMayPublish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePublisher{topics: map[string]*consumetest.Partition{"next": consumetest.New(), "letters": consumetest.New()}}
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.Publisher = p
			cfg.MostUrgent = func(identity string) (uint8, bool) {
				return map[string]uint8{"bulk": 24, "author": 20}[identity], identity != "deleted"
			}
		})
		c.publish(0, text("", "lowered", attr.Priority, "1"), text("", "plain"), text("", "kept", attr.Priority, "30"),
			text("", "unbounded", attr.Priority, "1"), text("", "taken over", attr.Priority, "1"), text("", "rejected", attr.Priority, "1"))
		w := c.worker(6, &wire.Policy{DeadLetterTo: "letters", Author: "author"})
		for _, job := range w.next(6) {
			if to := []string{"bulk", "bulk", "bulk", "codes", "deleted", ""}[job.offset]; to != "" {
				w.settle(wire.VerdictForward, wire.NoMillis, "next/0/"+to, job)
			} else {
				w.settle(wire.VerdictReject, wire.NoMillis, "", job)
			}
		}
		time.Sleep(time.Minute)
		got := map[string]string{}
		for _, r := range append(p.records(t, "next"), p.records(t, "letters")...) {
			got[r[""]] = r[attr.Priority]
		}
		require.Equal(t, map[string]string{"lowered": "24", "plain": "24", "kept": "30", "unbounded": "1", "taken over": "20", "rejected": "20"}, got)
		require.Equal(t, "1", p.records(t, "letters")[0][attr.OriginPriority])
	})
}
