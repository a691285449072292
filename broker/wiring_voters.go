package broker

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// voterLag is how many entries of the metadata a broker may lack and still be chosen as a voter. Package mover makes the
// exact check before the promotion.
const voterLag = 100

// hasMetadata is planner.Facts.HasMetadata. Only the leader knows the answer, so the previews of others assume the best.
func (b *Broker) hasMetadata(id protocol.BrokerID) bool {
	last, _ := b.node.LastIndex(raftnode.MetaShard)
	match, _, answered := b.node.Progress(raftnode.MetaShard, b.meta.Image().MetaReplica(id))
	return b.meta.Leader() != b.cfg.Broker || answered && match+voterLag >= last
}

// followMetaReplica lets the broker continue as a learner of the metadata when it loses its vote.
func (b *Broker) followMetaReplica(ctx context.Context) {
	if err := meta.NewRaftNode(b.node).Follow(ctx, b.meta.Machine()); err != nil {
		b.fail(fmt.Errorf("%w: %w", ErrRestart, err))
	}
}

// manageSystemTopics lets the brokers' own topics follow the size of the cluster even if they were created as ordinary
// ones: through a client, as that of the alarms is, or by an older release.
func (b *Broker) manageSystemTopics(ctx context.Context) {
	for wait.For(ctx, wait.Aligned(time.Second)) {
		changed := b.meta.Changed()
		if !b.members.Registered() || b.manageTopicsOf(ctx, b.meta.Image()) != nil {
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (b *Broker) manageTopicsOf(ctx context.Context, im *meta.Image) error {
	names := []string{b.cfg.Alarms.Topic, b.cfg.Auth.AuditTopic, b.cfg.MQTT.EventsTopic}
	for _, m := range im.MQTTMappings {
		names = append(names, m.Topic)
	}
	for _, name := range append(names, protocol.GroupsTopic, protocol.TransactionsTopic, protocol.SessionsTopic) {
		t, exists := im.TopicNamed(name)
		if !exists || t.Managed {
			continue
		}
		if slices.Contains(names, name) || protocol.InternalTopic(name, t.Config.Compacted) {
			if err := b.meta.ManageTopic(ctx, t.ID); err != nil {
				return err
			}
		}
	}
	return nil
}
