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

// placeGroups commits the offsets that the imported topic's groups lack, translated like cursors, and returns how many.
func (m *Manifest) placeGroups(ctx context.Context, a *client.Admin, dir, topic string) (int, error) {
	byPartition := make(map[protocol.Partition][]client.GroupOffset)
	for _, o := range m.Groups {
		byPartition[o.Partition] = append(byPartition[o.Partition], client.GroupOffset{
			Group: o.Group, Partition: o.Partition, Offset: o.Offset, Metadata: o.Metadata,
		})
	}
	var all []client.GroupOffset
	for i := range m.Partitions {
		p := &m.Partitions[i]
		offsets := byPartition[p.Partition]
		positions := make([]*protocol.Offset, len(offsets))
		for k := range offsets {
			positions[k] = &offsets[k].Offset
		}
		if err := m.translate(dir, p, positions); err != nil {
			return 0, err
		}
		all = append(all, offsets...)
	}
	slices.SortStableFunc(all, func(x, y client.GroupOffset) int { return cmp.Compare(x.Group, y.Group) })
	return a.ImportGroupOffsets(ctx, topic, all)
}
