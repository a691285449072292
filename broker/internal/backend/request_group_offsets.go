package backend

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup"
	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/broker/internal/monitor/backlog"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// GroupOffsets visits the committed offsets of the consumer groups in one partition of the groups topic, page by page.
// It retries until ctx ends.
func (b *Backend) GroupOffsets(ctx context.Context, from protocol.TopicPartition, visit func([]wire.GroupOffset)) error {
	r := &wire.ListGroupOffsets{Partition: &from.Partition}
	for {
		resp, err := b.cfg.Peers.Request(ctx, from, &wire.Request{ListGroupOffsets: r}, func(context.Context) (*wire.Response, error) {
			page, err := b.listGroupOffsets(r, nil)
			return &wire.Response{ListGroupOffsets: page}, err
		})
		if err != nil {
			return err
		}
		page := resp.ListGroupOffsets
		if page == nil {
			return errors.New("the coordinator has answered another request")
		}
		visit(page.Offsets)
		r.After = page.Next
		if len(r.After) == 0 {
			return nil
		}
	}
}

// listGroupOffsets returns one page of committed offsets, on the topics that pass a filter. A nil filter passes all.
func (b *Backend) listGroupOffsets(r *wire.ListGroupOffsets, visible func(topic string) bool) (*wire.GroupOffsets, error) {
	out := &wire.GroupOffsets{}
	groups := b.cfg.groupsTopic()
	if groups == nil {
		if r.Partition != nil {
			return nil, protocol.Errorf(protocol.CodeUnavailable, "this broker knows of no consumer groups yet")
		}
		return out, nil
	}
	for _, p := range groups.Partitions {
		leader, _ := b.cfg.Leaders.Leader(protocol.TopicPartition{Topic: groups.ID, Partition: p.Partition})
		out.Coordinators = append(out.Coordinators, leader)
	}
	if r.Partition == nil {
		return out, nil
	}
	tp := protocol.TopicPartition{Topic: groups.ID, Partition: *r.Partition}
	part, err := b.cfg.Find(tp)
	if err != nil {
		return nil, err
	}
	if _, _, leads := part.Leading(); !leads {
		return nil, b.cfg.Hinted(tp, routing.ErrNotLeading)
	}
	topicName := func(id protocol.TopicID) string {
		if r.Topic != 0 && id != r.Topic {
			return ""
		}
		if t, known := b.cfg.Meta.Topic(id); known && (visible == nil || visible(t.Name)) {
			return t.Name
		}
		return ""
	}
	return out, part.ViewKeys(func(v *keyindex.View) error {
		return kafkagroup.ReadOffsetPage(v, r.After, topicName, out)
	})
}

// importGroupOffsets commits the offsets that a group lacks, or all with Replace, as a client that is not a member.
func (p *Principal) importGroupOffsets(ctx context.Context, r *wire.ImportGroupOffsets) (*wire.ImportGroupOffsetsOK, error) {
	if len(r.Offsets) == 0 {
		return &wire.ImportGroupOffsetsOK{}, nil
	}
	coordinator, err := p.FindCoordinator(ctx, r.Group)
	if err != nil {
		return nil, err
	}
	if coordinator.ID != p.b.cfg.Self {
		return nil, &protocol.Error{Code: protocol.CodeNotLeader, Leader: coordinator.ID, Message: "another broker coordinates the group"}
	}
	offsets := make([]GroupOffset, len(r.Offsets))
	for i, o := range r.Offsets {
		offsets[i].Partition = protocol.TopicPartition{Topic: r.Topic, Partition: o.Partition}
		offsets[i].Offset = grouprecord.Offset{Offset: int64(min(o.Offset, math.MaxInt64)), LeaderEpoch: -1, Metadata: o.Metadata}
	}
	found, each, err := p.FetchOffsets(ctx, r.Group, offsets)
	if err = cmp.Or(err, cmp.Or(each...)); err != nil {
		return nil, nativeGroupError(err)
	}
	has := make(map[protocol.TopicPartition]bool, len(found))
	for _, o := range found {
		has[o.Partition] = o.Offset.Offset >= 0
	}
	offsets = slices.DeleteFunc(offsets, func(o GroupOffset) bool { return has[o.Partition] && !r.Replace })
	each, err = p.CommitOffsets(ctx, GroupCommit{Group: r.Group, Generation: -1, Offsets: offsets, Imported: !r.Replace})
	if err = cmp.Or(err, cmp.Or(each...)); err != nil {
		return nil, nativeGroupError(err)
	}
	return &wire.ImportGroupOffsetsOK{Committed: uint32(len(offsets))}, nil
}

// nativeGroupError gives the coordinator's refusal of a commit a code of the native protocol.
func nativeGroupError(err error) error {
	refusal, ok := errors.AsType[GroupError](err)
	if !ok {
		return err
	}
	switch refusal {
	case ErrUnknownMember, ErrIllegalGeneration, ErrRebalancing:
		return protocol.Errorf(protocol.CodeInUse, "the group has members: stop its consumers first")
	case ErrTooManyGroups, ErrTooManyOffsets:
		return protocol.Errorf(protocol.CodeLimitExceeded, "%v", refusal)
	}
	return protocol.Errorf(protocol.CodeInvalidRequest, "%v", refusal)
}

// measureLag reports on the positions in partitions that this broker leads.
func (b *Backend) measureLag(r *wire.MeasureLag) (*wire.MeasuredLags, error) {
	if _, err := b.cfg.Topic(r.Topic); err != nil {
		return nil, err
	}
	out := &wire.MeasuredLags{Lags: make([]wire.MeasuredLag, len(r.Positions))}
	dates := map[protocol.Partition]*backlog.AppendTimes{}
	for i, at := range r.Positions {
		tp := protocol.TopicPartition{Topic: r.Topic, Partition: at.Partition}
		part, leads := b.viewReplica(tp)
		if !leads {
			b.cfg.Remind(tp) // If it sleeps, only a new epoch tells the client whom to ask.
			continue
		}
		l := &out.Lags[i]
		l.Leading = true
		l.Start, l.Next = part.Bounds()
		l.Skipped = wire.NewSkipped(part.Gaps())
		position := max(at.Offset, l.Start)
		from := part.SkipAborted(position)
		if from >= l.Next { // most clients never commit past aborted records at the end
			l.Next = min(l.Next, position)
			continue
		}
		if dates[at.Partition] == nil {
			dates[at.Partition] = &backlog.AppendTimes{Log: part}
		}
		l.OldestMillis = b.millisSince(dates[at.Partition].Of(from))
	}
	return out, nil
}
