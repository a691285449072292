package meta

import (
	"context"
	"sync"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// View presents the metadata in the types of the wire protocol, for the code that serves clients. Its results are
// shared and must not be changed. They do not include leaders; see Leaders.
type View struct {
	service *Service

	mu      sync.Mutex
	image   *Image          // that catalog was made of; guarded by mu
	catalog catalog.Catalog // guarded by mu
}

// NewView returns a view of a service.
func NewView(s *Service) *View { return &View{service: s} }

// Metadata returns the newest image, converted once per version. It reports every broker as alive.
func (v *View) Metadata() catalog.Catalog {
	im := v.service.Image()
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.image != im {
		v.image, v.catalog = im, im.metadata()
	}
	return v.catalog
}

// Topic returns one topic of the newest image.
func (v *View) Topic(id protocol.TopicID) (wire.TopicInfo, bool) {
	t, ok := v.service.Image().Topic(id)
	if !ok {
		return wire.TopicInfo{}, false
	}
	return t.Info(), true
}

// Changed is Service.Changed.
func (v *View) Changed() <-chan struct{} { return v.service.Changed() }

// Sync is Service.Sync.
func (v *View) Sync(ctx context.Context) error { return v.service.Sync(ctx) }

// CreateTopic is Service.CreateTopic.
func (v *View) CreateTopic(ctx context.Context, r wire.CreateTopic) (wire.TopicInfo, error) {
	return info(v.service.CreateTopic(ctx, r))
}

// AlterTopic is Service.AlterTopic.
func (v *View) AlterTopic(ctx context.Context, r wire.AlterTopic) (wire.TopicInfo, error) {
	return info(v.service.AlterTopic(ctx, r))
}

// ValidateTopic is Service.ValidateTopic.
func (v *View) ValidateTopic(req *wire.Request) (wire.TopicConfig, error) {
	return v.service.ValidateTopic(req)
}

// DeleteTopic is Service.DeleteTopic.
func (v *View) DeleteTopic(ctx context.Context, r wire.DeleteTopic) (protocol.TopicID, error) {
	return v.service.DeleteTopic(ctx, r)
}

// InitProducer is Service.InitProducer.
func (v *View) InitProducer(ctx context.Context, name, owner string) (wire.InitProducerOK, error) {
	return v.service.InitProducer(ctx, name, owner)
}

// OwnsProducer is Service.OwnsProducer.
func (v *View) OwnsProducer(name, account string) bool { return v.service.OwnsProducer(name, account) }

// Access returns the identities of the newest image.
func (v *View) Access() *access.State { return v.service.Image().Access }

// ChangeIdentity is Service.ChangeIdentity.
func (v *View) ChangeIdentity(ctx context.Context, name string, change func() (*wire.Identity, error)) error {
	return v.service.ChangeIdentity(ctx, name, change)
}

// SetStrict is Service.SetStrict.
func (v *View) SetStrict(ctx context.Context, on bool) error { return v.service.SetStrict(ctx, on) }

// SwitchAccess is Service.SwitchAccess.
func (v *View) SwitchAccess(ctx context.Context, on bool) error {
	return v.service.SwitchAccess(ctx, on)
}

// DeleteProducer is Service.DeleteProducer.
func (v *View) DeleteProducer(ctx context.Context, name string) error {
	return v.service.DeleteProducer(ctx, name)
}

// MayProduce is Service.MayProduce.
func (v *View) MayProduce(ctx context.Context, id protocol.ProducerID, account string) error {
	return v.service.MayProduce(ctx, id, account)
}

// Producers is Service.Producers.
func (v *View) Producers(after string) wire.Producers { return v.service.Producers(after) }

// SetBrokerState is Service.SetBrokerState, whatever the state is.
func (v *View) SetBrokerState(ctx context.Context, r wire.SetBrokerState) error {
	return v.service.SetBrokerState(ctx, r.Broker, 0, r.State)
}

// Reassign is Service.Reassign.
func (v *View) Reassign(ctx context.Context, tp protocol.TopicPartition, target []protocol.BrokerID, mayResize bool) error {
	return v.service.Reassign(ctx, tp, target, mayResize)
}

// ElectPreferred is Service.ElectPreferred.
func (v *View) ElectPreferred(ctx context.Context, tp protocol.TopicPartition, epoch protocol.Epoch) error {
	return v.service.ElectPreferred(ctx, tp, epoch)
}

// Relocations is Service.Relocations.
func (v *View) Relocations() []Relocation { return v.service.Relocations() }

// Moves returns the moves that are under way in the newest image, by ID.
func (v *View) Moves() []wire.Move {
	moves := v.service.Image().Moves()
	out := make([]wire.Move, 0, len(moves))
	for _, m := range moves {
		out = append(out, wire.Move{
			Topic: m.TP.Topic, Partition: m.TP.Partition, Shard: m.Shard,
			ID: m.ID, Add: m.Add.Broker, Remove: m.Remove.Broker, Undo: m.Undo,
		})
	}
	return out
}

func info(t *Topic, err error) (wire.TopicInfo, error) {
	if err != nil {
		return wire.TopicInfo{}, err
	}
	return t.Info(), nil
}

// Info returns the topic in the types of the protocol, without leaders. It is shared and must not be changed.
func (t *Topic) Info() wire.TopicInfo { return t.info }

// fillInfo fills in what Info returns. It is called once, before the topic is published.
func (t *Topic) fillInfo() {
	n := 0
	for i := range t.Partitions {
		n += len(t.Partitions[i].Replicas)
	}
	brokers := make([]protocol.BrokerID, 0, n)
	parts := make([]wire.PartitionInfo, len(t.Partitions))
	for i := range t.Partitions {
		from := len(brokers)
		for _, r := range t.Partitions[i].Replicas {
			brokers = append(brokers, r.Broker)
		}
		parts[i] = wire.PartitionInfo{
			Partition: protocol.Partition(i), Replicas: brokers[from:len(brokers):len(brokers)],
		}
	}
	t.info = wire.TopicInfo{ID: t.ID, Name: t.Name, Config: t.Config, Partitions: parts, Replicas: uint32(t.Replicas), Growth: t.Growth}
}

func (im *Image) metadata() catalog.Catalog {
	m := im.catalog
	m.Version, m.Brokers = im.Version, make([]wire.BrokerInfo, 0, len(im.brokers))
	for _, b := range im.brokers {
		m.Brokers = append(m.Brokers, wire.BrokerInfo{
			ID: b.ID, Listen: b.Listen, Admin: b.Admin, Alive: true, Zone: b.Zone, State: b.State, Kafka: b.Kafka, Listeners: b.Listeners,
		})
	}
	return m
}
