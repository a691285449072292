package archive

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// salvageGroupsLimit is how long an export that does without leaders waits for the coordinators of consumer groups.
const salvageGroupsLimit = 5 * time.Second

// GroupOffset is the offset that a Kafka consumer group has committed on one partition.
type GroupOffset struct {
	Group     string             `json:"group"`
	Partition protocol.Partition `json:"partition"`
	Offset    protocol.Offset    `json:"offset"`
	Metadata  string             `json:"metadata,omitempty"`
}

func groupOffsetsOf(all []client.GroupOffset) (out []GroupOffset) {
	for _, o := range all {
		out = append(out, GroupOffset{o.Group, o.Partition, o.Offset, o.Metadata})
	}
	return out
}

// planGroups reads the offsets of the topic's consumer groups. An export that is meant for a damaged cluster continues
// without those whose coordinator is missing.
func (m *Manifest) planGroups(ctx context.Context, a *client.Admin, topic string, o ExportOptions) error {
	damaged := o.Salvage || o.Replica != 0
	if damaged {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, salvageGroupsLimit)
		defer cancel()
	}
	offsets, err := a.GroupOffsets(ctx, topic)
	if err != nil && !damaged {
		return err
	}
	m.Groups, m.GroupsLost = groupOffsetsOf(offsets[topic]), err != nil
	return nil
}

// addGroups adds the offsets that the export lacks.
func (m *Manifest) addGroups(more []GroupOffset) {
	known := make(map[GroupOffset]bool, len(m.Groups))
	for _, o := range m.Groups {
		known[GroupOffset{Group: o.Group, Partition: o.Partition}] = true
	}
	for _, o := range more {
		if !known[GroupOffset{Group: o.Group, Partition: o.Partition}] {
			m.Groups = append(m.Groups, o)
		}
	}
}

// placeGroups commits the offsets that the topic's groups lack. It also replaces the lower ones that consumers have
// committed while the topic was empty.
func (in *importer) placeGroups(ctx context.Context) error {
	if !in.o.placesCursors() || len(in.m.Groups) == 0 {
		return nil
	}
	existing, err := in.admin.GroupOffsets(ctx, in.o.Topic)
	if err != nil {
		return err
	}
	committed := map[GroupOffset]protocol.Offset{}
	for _, o := range existing[in.o.Topic] {
		committed[GroupOffset{Group: o.Group, Partition: o.Partition}] = o.Offset
	}
	var missing, behind []client.GroupOffset
	for _, o := range slices.SortedStableFunc(slices.Values(in.m.Groups), func(x, y GroupOffset) int { return cmp.Compare(x.Group, y.Group) }) {
		t := in.target(o.Partition)
		if t == nil {
			continue
		}
		want := client.GroupOffset{Group: o.Group, Partition: o.Partition, Offset: t.position(o.Offset), Metadata: o.Metadata}
		switch have, known := committed[GroupOffset{Group: o.Group, Partition: o.Partition}]; {
		case !known:
			missing = append(missing, want)
		case have < want.Offset && !t.isComplete():
			behind = append(behind, want)
		}
	}
	replaced, err := in.admin.ReplaceGroupOffsets(ctx, in.o.Topic, behind)
	if err != nil {
		return err
	}
	added, err := in.admin.ImportGroupOffsets(ctx, in.o.Topic, missing)
	in.result.GroupOffsets += replaced + added
	return err
}
