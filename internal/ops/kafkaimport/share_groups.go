package kafkaimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// shareGroup is a share group of the source. It becomes a work queue on each of its topics.
type shareGroup struct {
	kadm.ListedGroup
	topics   []*topic // those of the selected topics that it reads
	offsets  kadm.ShareOffsets
	settings map[string]string
	warnings []string
}

// readShareGroups returns the share groups that read any of the topics. It fails if one cannot become a work queue.
func (im *Importer) readShareGroups(ctx context.Context, topics []*topic) (groups []*shareGroup, _ error) {
	listed, err := im.kafkaAdmin.ListGroups(ctx)
	if err != nil {
		return nil, fmt.Errorf("list Kafka's groups: %w", err)
	}
	for _, l := range listed.Sorted() {
		if l.ProtocolType != "share" {
			continue
		}
		g := &shareGroup{ListedGroup: l}
		if err = im.readShareOffsets(ctx, g, topics); err == nil && len(g.topics) > 0 {
			groups, err = append(groups, g), im.readShareSettings(ctx, g)
		}
		if err != nil {
			return nil, fmt.Errorf("share group %q: %w", g.Group, err)
		}
	}
	return groups, nil
}

func (im *Importer) readShareOffsets(ctx context.Context, g *shareGroup, topics []*topic) error {
	described, err := im.kafkaAdmin.DescribeShareGroupOffsets(ctx, g.Group)
	g.offsets, err = described[g.Group].Offsets, cmp.Or(err, described[g.Group].Err)
	for _, t := range topics {
		if len(g.offsets[t.name]) == 0 {
			continue
		}
		if t.compacted || !protocol.ValidName(g.Group) {
			return fatalf("its name is invalid here, or %s is compacted: let it finish in Kafka, and run kafka-share-groups.sh --delete-offsets", t.name)
		}
		g.topics = append(g.topics, t)
		for _, o := range g.offsets[t.name] {
			err = cmp.Or(err, o.Err)
		}
	}
	return err
}

func (im *Importer) readShareSettings(ctx context.Context, g *shareGroup) error {
	described := im.describeConfigs(ctx, kmsg.ConfigResourceTypeGroupConfig, g.Group)[g.Group]
	if errors.Is(described.Err, kerr.GroupAuthorizationFailed) {
		return fatalf("the user in Kafka needs DESCRIBE_CONFIGS on it")
	}
	g.settings = maps.Clone(kafkasettings.ShareDefaults)
	for _, c := range described.Configs {
		if kafkasettings.CheckShare(c.Key, c.MaybeValue()) == nil {
			g.settings[c.Key] = c.MaybeValue()
		} else if c.Source == kmsg.ConfigSourceGroupConfig {
			g.warnings = append(g.warnings, fmt.Sprintf("%s=%q is not copied", c.Key, c.MaybeValue()))
		}
	}
	for _, t := range g.topics {
		if slices.ContainsFunc(t.partitions, func(p *partition) bool { return p.end > p.start && g.startOffset(p) < 0 }) {
			g.warnings = append(g.warnings, fmt.Sprintf("Kafka has stored no position for some partitions of %s, so %s=%s applies there",
				t.name, kafkasettings.ShareOffsetReset, g.settings[kafkasettings.ShareOffsetReset]))
		}
	}
	return described.Err
}

// startOffset returns an offset below which the group has finished all records, or -1 if Kafka has stored none.
func (g *shareGroup) startOffset(p *partition) int64 {
	o, ok := g.offsets.Lookup(p.topic.name, p.number)
	switch {
	case !ok || o.StartOffset < 0:
		return -1
	case o.Lag == 0: // Kafka's stored start offset trails the latest acknowledgements, but its lag counts them.
		return max(o.StartOffset, p.end)
	}
	return o.StartOffset
}

// start returns the position at which the group would continue in Kafka.
func (g *shareGroup) start(p *partition) client.Start {
	switch from, _ := kafkasettings.ShareStart(g.settings[kafkasettings.ShareOffsetReset], time.Now()); {
	case g.startOffset(p) >= 0:
		return client.AtOffset(protocol.Offset(g.startOffset(p)))
	case from.Kind == wire.FromEarliest:
		return client.Earliest()
	case from.Kind == wire.FromTime:
		return client.AtTime(time.UnixMilli(int64(from.Value)))
	}
	return client.Latest()
}

func (g *shareGroup) policy() client.JobPolicy {
	var p wire.Policy
	for key, value := range g.settings {
		kafkasettings.ApplyShare(&p, key, value)
	}
	return client.JobPolicy{Lease: time.Duration(p.LeaseMillis) * time.Millisecond, MaxAttempts: int(p.MaxAttempts), DeadLetterTopic: p.DeadLetterTo}
}

func (im *Importer) printShareGroup(g *shareGroup) {
	im.printf("share group %q: the cutover copies its position and settings on %v", g.Group, names(g.topics))
	for _, w := range g.warnings {
		im.printf("warning: share group %q: %s", g.Group, w)
	}
}

func (im *Importer) reviewShareGroups(ctx context.Context, topics []*topic) error {
	groups, err := im.readShareGroups(ctx, unfinished(topics))
	for _, g := range groups {
		im.printShareGroup(g)
	}
	return err
}

// idleShareGroups is like readShareGroups, but retries, and fails if one of the groups has members.
func (im *Importer) idleShareGroups(ctx context.Context, topics []*topic) (groups []*shareGroup, _ error) {
	err := im.repeat(ctx, false, func() (_ bool, err error) {
		groups, err = im.readShareGroups(ctx, topics)
		return true, err
	})
	for _, g := range groups {
		if hasMembers(g.ListedGroup) {
			return nil, fatalf("share group %q reads %v, and still has members in Kafka: stop its consumers", g.Group, names(g.topics))
		}
	}
	return groups, err
}

// copyShareGroups must precede the opening of the topics, because a share consumer would create its queue at the end.
func (im *Importer) copyShareGroups(ctx context.Context, topics []*topic) error {
	groups, err := im.idleShareGroups(ctx, topics)
	for _, g := range groups {
		im.printShareGroup(g)
		for _, t := range g.topics {
			if err := im.copyShareGroup(ctx, g, t); err != nil {
				return fmt.Errorf("copy share group %q on %s: %w", g.Group, t.name, err)
			}
		}
	}
	return err
}

// copyShareGroup also overwrites the queue that a rehearsal or an interrupted cutover has left.
func (im *Importer) copyShareGroup(ctx context.Context, g *shareGroup, t *topic) error {
	if err := im.createQueue(ctx, g, t); err != nil {
		return err
	}
	return each([]*topic{t}, func(p *partition) error {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		// Such a queue may have finished and unfinished records on both sides of the position, so it needs a skip and a replay.
		for _, skip := range []bool{true, false} {
			seek := client.Seek{To: g.start(p), Partitions: []protocol.Partition{protocol.Partition(p.number)}, ForwardOnly: skip}
			if _, err := im.target.Admin().SeekSubscription(ctx, t.name, g.Group, seek); err != nil {
				return err
			}
		}
		return nil
	})
}

func (im *Importer) createQueue(ctx context.Context, g *shareGroup, t *topic) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	states, err := im.target.Admin().Subscriptions(ctx, t.name)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(states, func(s client.SubscriptionState) bool {
		return s.Subscription == g.Group && (s.Queue == nil || len(s.Consumers) > 0)
	}) {
		return fatalf("a subscription of that name exists here, and is exclusive or in use: delete it, or stop its workers")
	}
	// Latest makes the call wait for all partitions.
	w, err := im.target.Worker(ctx, t.name, g.Group, client.StartAt(client.Latest()), client.WithPrefetch(0), client.WithPolicy(g.policy()))
	if err != nil {
		return err
	}
	return w.Close(ctx)
}
