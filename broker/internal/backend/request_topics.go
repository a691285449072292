package backend

import (
	"context"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ValidateTopic checks a request to create or alter a topic as [Principal.Do] would, but changes nothing. It returns
// the settings that the topic would have.
func (p *Principal) ValidateTopic(ctx context.Context, req *wire.Request) (wire.TopicConfig, error) {
	if err := p.confirmRights(ctx); err != nil {
		return wire.TopicConfig{}, err
	}
	message := messageOf(req)
	kind := kindOf(message)
	if err := kind.authorize(p, req, message); err != nil {
		if isRefusal(err) {
			target, _ := kind.auditTarget(p, message)
			p.audit(kind.name, target, err)
		}
		return wire.TopicConfig{}, err
	}
	if req.AlterTopic != nil {
		if err := p.checkParkedKeys(ctx, req.AlterTopic); err != nil {
			return wire.TopicConfig{}, err
		}
	}
	return p.b.cfg.Meta.ValidateTopic(req)
}

// warnOfTwoReplicas is for those who come from Kafka, where two replicas survive the loss of a broker. Its protocol has
// no way to warn them.
func (b *Backend) warnOfTwoReplicas(t *wire.TopicInfo) {
	if t.Replicas == 2 {
		b.cfg.Log.Warn("a topic with two replicas tolerates no failure, because every write needs both; use three", "topic", t.Name)
	}
}

// HasRole reports whether the client has a role on a whole topic, or on the cluster if it is a role of the cluster. The
// answer is for display: it grants nothing, and ignores rights that are limited to a prefix.
func (p *Principal) HasRole(role protocol.Role, topic string) bool {
	who := p.who.Load()
	if role.OnCluster() {
		return hasClusterRole(who, role)
	}
	return who.Rights.May(role, topic, "")
}
