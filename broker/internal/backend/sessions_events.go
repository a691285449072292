package backend

import (
	"context"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

var errEventsTopic = protocol.Errorf(protocol.CodeForbidden, "only brokers publish connection events")

// eventTopic implements [sessionstore.EventTopic].
type eventTopic struct{ b *Backend }

// enabled is false while the cluster may have brokers that neither publish events nor protect their topic.
func (e eventTopic) enabled() bool { return e.b.cfg.Sessions.EventsTopic != "" && e.b.hasSafeguards() }

func (e eventTopic) Ensure(ctx context.Context) {
	if e.enabled() {
		_, _ = e.b.sessionTopic(ctx, e.b.cfg.Sessions.EventsTopic) // Find reports a failure
	}
}

func (e eventTopic) Find() (*wire.TopicInfo, error) {
	if !e.enabled() {
		return nil, nil
	}
	name := e.b.cfg.Sessions.EventsTopic
	if t := e.b.findTopic(TopicRef{Name: name}); t != nil {
		return t, nil
	}
	return nil, protocol.Errorf(protocol.CodeTopicNotFound, "the topic %s was deleted, or cannot be created", name)
}
