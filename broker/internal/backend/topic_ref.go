package backend

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TopicRef identifies a topic in a request that is not part of a stream: by its ID, or by its name if the ID is 0.
type TopicRef struct {
	Name string
	ID   protocol.TopicID
}

// findTopic returns a topic, which the caller must not change, or nil.
func (b *Backend) findTopic(ref TopicRef) *wire.TopicInfo {
	if ref.ID == 0 {
		return b.cfg.Meta.Metadata().Topic(ref.Name)
	}
	if t, exists := b.cfg.Meta.Topic(ref.ID); exists {
		return &t
	}
	return nil
}

// authorizeTopic returns a topic if check allows the client's action, and audits a refusal. A name is checked even if
// no topic has it, so that a client without rights cannot tell which names exist.
func (p *Principal) authorizeTopic(ref TopicRef, action string, check func(*wire.TopicInfo) error) (*wire.TopicInfo, error) {
	if err := p.revokedErr(); err != nil {
		return nil, err
	}
	t := p.b.findTopic(ref)
	missing := t == nil
	if missing && (ref.ID != 0 || !protocol.ValidName(ref.Name)) {
		return nil, errNoSuchTopic
	}
	if missing {
		t = &wire.TopicInfo{Name: ref.Name}
	}
	if err := check(t); err != nil {
		p.audit(action, describeTopic(t.Name, ""), err)
		if ref.ID != 0 && !p.who.Load().Rights.Sees(t.Name) { // the error would reveal the name
			err = protocol.Errorf(protocol.CodeForbidden, "the client may not %s topic %s", action, placeholderName(ref.ID))
		}
		return nil, err
	}
	if missing {
		return nil, errNoSuchTopic
	}
	return t, nil
}

var errNoSuchTopic = protocol.Errorf(protocol.CodeTopicNotFound, "this broker does not know the topic")

// localReplica is [routing.Cluster.Find] for a topic that has been looked up.
func (b *Backend) localReplica(t *wire.TopicInfo, partition protocol.Partition) (Partition, error) {
	tp := protocol.TopicPartition{Topic: t.ID, Partition: partition}
	if int64(partition) < int64(len(t.Partitions)) {
		if err := b.cfg.Wake(tp); err != nil {
			return nil, err
		}
		if part, ok := b.cfg.Partitions.Partition(tp); ok {
			return part, nil
		}
	}
	return b.cfg.Find(tp)
}
