package backend

import (
	"context"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// MaxErrorMessage bounds the text of an error in a response.
const MaxErrorMessage = 4 << 10

// Truncate shortens s to at most n bytes, and marks the cut with an ellipsis.
func Truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return s[:n-3] + "..."
}

// Do authorises, executes and audits an administrative or metadata request. Listeners of other protocols translate
// their requests into these.
func (p *Principal) Do(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	message := messageOf(req)
	kind := kindOf(message)
	return kind.respond(kind.do(ctx, p, req, message))
}

// confirmRights rechecks the client against the cluster's current metadata. This broker may have been cut off while
// access control was turned on or a right was revoked, and a change that it passes on takes effect everywhere.
func (p *Principal) confirmRights(ctx context.Context) error {
	if p.b.cfg.Meta.Sync(ctx) != nil {
		return protocol.Errorf(protocol.CodeUnavailable, "the metadata cannot be changed now (are most brokers up?); nothing was changed")
	}
	p.recheck()
	return p.revokedErr()
}

// initProducer opens a named producer. A client with several identities continues the producer that one of them has
// already, so that gaining an identity does not change its producer ID.
func (p *Principal) initProducer(ctx context.Context, name string) (wire.InitProducerOK, error) {
	m, who := p.b.cfg.Meta, p.who.Load()
	owner := who.Owner()
	if members := who.Members(); owner != "" && len(members) > 1 {
		if err := m.Sync(ctx); err != nil { // the name may have been opened on another broker a moment ago
			return wire.InitProducerOK{}, err
		}
		for _, member := range members {
			if member.Rights.Publishes() && m.OwnsProducer(name, member.Account) {
				owner = member.Account
				break
			}
		}
	}
	return m.InitProducer(ctx, name, owner)
}

func pointerTo[T any](v T, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	return &v, nil
}

// eachPartition calls f for every partition of a topic.
func (b *Backend) eachPartition(topic protocol.TopicID, f func(protocol.TopicPartition)) error {
	t, ok := b.cfg.Meta.Topic(topic)
	if !ok {
		return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %d", topic)
	}
	for i := range t.Partitions {
		f(protocol.TopicPartition{Topic: topic, Partition: protocol.Partition(i)})
	}
	return nil
}

func (b *Backend) partitionStates(topic protocol.TopicID) (*wire.PartitionStates, error) {
	out := &wire.PartitionStates{Broker: b.cfg.Self}
	err := b.eachPartition(topic, func(tp protocol.TopicPartition) {
		if part, _ := b.viewReplica(tp); part != nil {
			s := part.State()
			s.Partition = tp.Partition
			out.Partitions = append(out.Partitions, s)
		}
	})
	return out, err
}
