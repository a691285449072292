package broker

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/protocol"
)

func TestARestoreHoldsMoreReplicasThanCanRun(t *testing.T) {
	simulate(t, func(t *testing.T) {
		skipIfShort(t)
		const partitions = 600
		d := newDrill(t, 1, unchangedConfig)
		d.original.topic("wide", partitions, 1)
		d.original.asOperator(func(ctx context.Context, c *client.Client) {
			_, err := c.Admin().AlterTopic(ctx, "calls", client.TopicChange{Retention: new(time.Minute)})
			require.NoError(t, err)
		})
		d.original.addCalls("old")
		archivedMoment()
		d.original.closeAll()

		p := d.target()
		cfg := d.alone(p)
		cfg.machine.Memory = 64 << 20
		for range 2 { // A restart finds them asleep too.
			p.closeAll()
			p.openTogether(cfg)
			b := p.any()
			require.Less(t, b.budgets.restoreLimit().Replicas, partitions)
			require.Less(t, b.controller.Awake().Used, b.controller.Awake().Limit)
			wide, _ := b.meta.Image().TopicNamed("wide")
			last, sleeps := b.controller.Sleeping(protocol.TopicPartition{Topic: wide.ID, Partition: partitions - 1})
			require.True(t, sleeps)
			require.Len(t, last.Skipped, 1)
			p.requireCalls("old")
		}
	})
}

func TestSitesSwitchWithReplicasThatBeginAsleep(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 3, func(c *Config) { c.machine.BeginAsleep = true })
		var values []string
		for i, o := range []promotion.Options{{Site: "b"}, {Site: "a", Force: true}} {
			values = append(values, fmt.Sprint(i))
			w.publish(a, values[i])
			w.awaitCopied(a, b)
			w.promote(o)
			a, b = b, a
			a.awaitServing()
			b.awaitFollowing()
			w.requireValues(a, values...)
		}
	})
}
