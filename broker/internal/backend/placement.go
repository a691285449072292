package backend

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/protocol"
)

// Relocation describes a partition whose replicas are changing.
type Relocation = routing.Relocation

// Placement changes where partitions are stored and led, for one request of an administrator.
type Placement struct{ p *Principal }

// Placement authorises the client. This broker then has the current metadata.
func (p *Principal) Placement(ctx context.Context) (*Placement, error) {
	if err := p.confirmRights(ctx); err != nil {
		return nil, err
	}
	if err := p.checkCluster(protocol.RoleAdminister); err != nil {
		p.audit("place_partitions", "", err)
		return nil, err
	}
	return &Placement{p}, nil
}

// Reassign is [routing.Meta.Reassign].
func (pl *Placement) Reassign(ctx context.Context, tp protocol.TopicPartition, target []protocol.BrokerID, mayResize bool) error {
	what := fmt.Sprintf("%s to brokers %v", pl.describe(tp), target)
	if len(target) == 0 {
		what = pl.describe(tp) + " cancelled"
	}
	err := pl.p.b.cfg.Meta.Reassign(ctx, tp, target, mayResize)
	pl.p.audit("reassign_partition", what, err)
	return err
}

// ElectPreferred is [routing.Meta.ElectPreferred].
func (pl *Placement) ElectPreferred(ctx context.Context, tp protocol.TopicPartition, epoch protocol.Epoch) error {
	err := pl.p.b.cfg.Meta.ElectPreferred(ctx, tp, epoch)
	pl.p.audit("elect_leader", pl.describe(tp), err)
	return err
}

func (pl *Placement) describe(tp protocol.TopicPartition) string {
	return fmt.Sprintf("partition %d of %s", tp.Partition, pl.p.describeTopicID(tp.Topic, ""))
}

// Relocations returns the partitions whose replicas are changing, sorted by topic name and partition.
func (p *Principal) Relocations(ctx context.Context) ([]Relocation, error) {
	if err := p.revokedErr(); err != nil {
		return nil, err
	}
	if err := p.checkCluster(protocol.RoleObserve); err != nil {
		p.audit("list_moves", "", err)
		return nil, err
	}
	p.b.catchUp(ctx) // a reassignment that is not listed counts as complete
	visible := p.TopicFilter()
	return slices.DeleteFunc(p.b.cfg.Meta.Relocations(), func(r Relocation) bool { return visible != nil && !visible(r.Topic) }), nil
}
