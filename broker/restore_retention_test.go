package broker

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/protocol"
)

// expiredDrill returns an archive whose record "old", with the offset of a Kafka group, expired long ago.
func expiredDrill(t *testing.T) *drill {
	d := newDrill(t, 1, unchangedConfig)
	d.original.addCalls("old")
	d.original.asOperator(func(ctx context.Context, c *client.Client) {
		_, err := c.Admin().AlterTopic(ctx, "calls", client.TopicChange{Retention: new(time.Minute)})
		require.NoError(t, err)
		_, err = c.Admin().ImportGroupOffsets(ctx, "calls", []client.GroupOffset{{Group: "billing"}})
		require.NoError(t, err)
	})
	archivedMoment()
	d.original.closeAll()
	time.Sleep(time.Hour)
	return d
}

func (p *testCluster) requireRetentionPaused(want bool) {
	p.t.Helper()
	p.asOperator(func(ctx context.Context, c *client.Client) {
		s, err := health.Read(ctx, c.Admin())
		require.NoError(p.t, err)
		require.Equal(p.t, want, slices.ContainsFunc(s.Diagnose(), func(f health.Finding) bool { return f.Code == "retention_paused" }))
	})
}

func (p *testCluster) resumeRetention() {
	p.asOperator(func(ctx context.Context, c *client.Client) { require.NoError(p.t, c.Admin().ResumeRetention(ctx)) })
}

func (p *testCluster) requireGroupOffsets(n int) {
	p.t.Helper()
	p.asOperator(func(ctx context.Context, c *client.Client) {
		offsets, err := c.Admin().GroupOffsets(ctx, "calls")
		require.NoError(p.t, err)
		require.Len(p.t, offsets, n)
	})
}

func TestACopyKeepsWhatHasExpiredUntilRetentionIsResumed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		d := expiredDrill(t)
		p := d.target()
		cfg := sleepingSoon(d.alone(p))
		cfg.Kafka.OffsetRetention = time.Minute
		for range 2 { // The pause outlasts a restart.
			p.closeAll()
			p.openTogether(cfg)
			time.Sleep(3 * time.Minute)
			p.requireCalls("old")
			p.requireGroupOffsets(1)
			p.requireRetentionPaused(true)
		}
		topic, _ := p.any().meta.Image().TopicNamed("calls")
		calls := protocol.TopicPartition{Topic: topic.ID}
		p.await("the partition sleeps", func() bool { _, sleeps := p.any().controller.Sleeping(calls); return sleeps })
		p.resumeRetention()
		p.await("retention wakes the partition", func() bool { s, sleeps := p.any().controller.Sleeping(calls); return !sleeps || s.Start > 0 })
		time.Sleep(3 * time.Minute)
		p.requireCalls()
		p.requireGroupOffsets(0)
		p.requireRetentionPaused(false)
		p.resumeRetention()
	})
}

func TestTheSettingKeepsRetentionPaused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		d := expiredDrill(t)
		p := d.target()
		cfg := d.alone(p)
		cfg.Topics.PauseRetention = true
		p.openTogether(cfg)
		p.resumeRetention()
		time.Sleep(3 * time.Minute)
		p.requireCalls("old")
	})
}
