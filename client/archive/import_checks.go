package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// importLevel is the first cluster level at which partitions can be restored.
const importLevel protocol.Level = 10

// check finds what would stop the import, and changes nothing.
func (in *importer) check(ctx context.Context) (err error) {
	if err := in.checkLevel(ctx); err != nil {
		return err
	}
	if err := in.requireRight(ctx, client.Rule{Role: protocol.RoleManage, Topics: in.o.Topic}); err != nil {
		return err
	}
	if err := checkHeaders(ctx, in.admin, in.m, in.dir, in.o); err != nil {
		return err
	}
	if in.topic, err = findTopic(ctx, in.admin, in.o.Topic); err != nil {
		return err
	}
	if in.topic != nil {
		if err := in.checkTopic(ctx); err != nil {
			return err
		}
	}
	if !in.o.placesCursors() {
		return nil
	}
	if in.queues, err = in.m.queueImports(in.dir, &in.o); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(in.queues)) {
		if err := in.queues[name].check(ctx, in); err != nil {
			return fmt.Errorf("subscription %q: %w", name, err)
		}
	}
	return in.checkSubscriptions(ctx)
}

func (in *importer) checkLevel(ctx context.Context) error {
	brokers, err := in.admin.ClusterStatus(ctx)
	if err != nil && !errors.Is(err, client.ErrForbidden) { // the partitions check it too
		return err
	}
	var level protocol.Level
	for _, b := range brokers {
		level = max(level, b.Level)
	}
	if level != 0 && level < importLevel {
		return protocol.Errorf(protocol.CodeUnsupported, "imports need level %d, and the cluster is at level %d: run "+
			"`trunkline cluster finalize`, or use the previous release's tool until then", importLevel, level)
	}
	return nil
}

func (in *importer) requireRight(ctx context.Context, need client.Rule) error {
	answer, err := in.admin.ExplainAccess(ctx, "", need)
	if err == nil && answer.On && !answer.Allowed {
		return protocol.Errorf(protocol.CodeForbidden, "the import needs the role %s on %q", need.Role, cmp.Or(need.Topics, "the cluster"))
	}
	return err
}

// checkTopic refuses an existing topic of another shape, or with records from elsewhere. It notes how far earlier runs
// have come.
func (in *importer) checkTopic(ctx context.Context) error {
	have, want := shapeOf(in.topic), in.shape()
	placesAlike := have.Partitions == want.Partitions && (have.Partitioner == want.Partitioner || want.Partitions == 1)
	if !placesAlike || want.Compacted && !have.Compacted {
		return fmt.Errorf("%w: it has %v, but the import needs %v", ErrShape, &have, &want)
	}
	d, err := in.m.describeLed(ctx, in.admin, in.o.Topic)
	if err != nil {
		return err
	}
	err = in.each(ctx, func(ctx context.Context, t *target) error {
		if p := &d.Partitions[t.Partition.Partition]; !p.Hold.Held() && p.Gaps.Count(0, p.Next) == 0 {
			return nil
		}
		return in.step(ctx, t, wire.ImportLog{Action: wire.RestoreBegin}) // this changes no partition that is in use
	})
	isOriginal := have.ID == want.ID && have.Name == in.m.Topic.Name
	if errors.Is(err, protocol.ErrInvalidRequest) && isOriginal {
		return ErrSource
	}
	return err
}

// checkSubscriptions refuses an existing subscription that cannot be given its exported position. Others, such as those
// that `trunkline apply` has created with the topic, are moved there.
func (in *importer) checkSubscriptions(ctx context.Context) error {
	if in.topic == nil || !in.hasRecordsToCopy() {
		return nil
	}
	existing, err := in.subscriptions(ctx)
	if err != nil {
		return err
	}
	exported := in.cursors()
	for _, s := range existing {
		switch {
		case exported[s.Subscription] == nil:
		case s.Queue != nil && in.queues[s.Subscription] == nil:
			return protocol.Errorf(protocol.CodeInvalidRequest,
				"subscription %q is shared, but the exported one is exclusive: delete it", s.Subscription)
		case s.Queue == nil && len(s.Consumers) > 0:
			return protocol.Errorf(protocol.CodeInUse,
				"subscription %q has consumers, which would receive its acknowledged records again: stop them", s.Subscription)
		}
	}
	return nil
}

func (in *importer) hasRecordsToCopy() bool {
	return slices.ContainsFunc(in.targets, func(t *target) bool { return !t.isComplete() })
}
