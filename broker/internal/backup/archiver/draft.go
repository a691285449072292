package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// maxDraftBlocks bounds the blocks that are uploaded while cuts are blocked. Beyond it, the brokers' buffers fill.
	maxDraftBlocks = 100_000
	// avoidFor is how long other replicas are preferred to a broker whose upload has failed.
	avoidFor = time.Minute
)

// draft is what has been uploaded for a group since the latest cut. Its Position is where the commands end, with a term
// of 0 if that is unknown.
type draft struct {
	archive.Group
	begun uint64 // none of its objects is older than this cut
	// broken says that the commands do not continue the archive, so they need a base that reaches After.
	broken   bool
	previous *archive.Base // whose parts the next base may reuse
	job      *baseJob
	failing  time.Time // since when the replicas refuse uploads
}

func (d *draft) awaitsBase() bool { return d != nil && d.broken && d.Base == nil }

// restart makes the draft continue an archived group.
func (d *draft) restart(old archive.Group) {
	d.Position, d.After, d.Commands, d.Check, d.Base, d.previous = old.Position, old.Index, nil, nil, nil, old.Base
}

func (c *coordinator) draft(g group) *draft {
	d := c.drafts[g.Shard]
	if d == nil {
		d = &draft{Group: archive.Group{Shard: g.Shard, Topic: g.topic, Partition: g.tp.Partition}, begun: c.state.Cut.Seq}
		d.restart(c.state.Groups[g.Shard])
		c.drafts[g.Shard] = d
	}
	return d
}

func (c *coordinator) discardDrafts(discard func(*draft) bool) {
	for shard, d := range c.drafts {
		if discard(d) {
			d.cancelBase()
			delete(c.drafts, shard)
		}
	}
}

// endangered returns the targets whose commands are uploaded although no cut is possible, because Raft has given them up.
func (c *coordinator) endangered(targets []*target) []*target {
	blocks := 0
	for _, d := range c.drafts {
		blocks += len(d.Commands)
	}
	return slices.DeleteFunc(targets, func(t *target) bool {
		uploaded := c.state.Groups[t.Shard].Index
		if d := c.drafts[t.Shard]; d != nil {
			uploaded = d.Index
		}
		return blocks >= maxDraftBlocks || t.compacted <= uploaded
	})
}

// sources returns the brokers that may upload a group, the best first. The leader learns of commits first, and has the
// entries in its cache.
func (c *coordinator) sources(g group, polled witnesses) (peers []*peer) {
	leader, _ := c.cfg.Meta.Leaders().Leader(g.tp)
	for _, r := range g.holders() {
		p := c.peer(r.Broker)
		if _, ok := (witnesses{p}).log(g, r); ok && (slices.Contains(polled, p) || p.err == nil && c.cfg.Alive(p.id)) {
			peers = append(peers, p)
		}
	}
	now := time.Now()
	rank := func(p *peer) int64 {
		switch {
		case now.Before(p.avoidUntil):
			return 2 + int64(p.avoidUntil.Sub(now))
		case p.id == cmp.Or(leader, c.cfg.Self):
			return 0
		}
		return 1
	}
	slices.SortStableFunc(peers, func(a, b *peer) int { return cmp.Compare(rank(a), rank(b)) })
	return peers
}

// transfer is the attempt to extend a draft to its target.
type transfer struct {
	*target
	draft   *draft
	sources []*peer // that have not failed yet
	err     error   // the first failure, unless that was only a lack of entries
	gone    bool    // a source lacks the entries
	rewound bool    // the group no longer has what the draft ends with
}

// batch is one request to one broker.
type batch struct {
	peer      *peer
	transfers []*transfer
	request   uploadRequest
	result    uploadResult
	err       error
}

// upload extends the drafts to the targets. It returns nil if all have reached them or are excluded.
func (c *coordinator) upload(ctx context.Context, targets []*target, polled witnesses) (err error) {
	var transfers []*transfer
	for _, t := range targets {
		if !t.excluded {
			d := c.draft(t.group)
			transfers = append(transfers, &transfer{target: t, draft: d, sources: c.sources(t.group, polled), rewound: t.at.Index < d.Index})
		}
	}
	for batches := c.batches(transfers); len(batches) > 0; batches = c.batches(transfers) {
		err := c.whileMaintaining(ctx, func(ctx context.Context) { inParallel(batches, func(b *batch) { b.err = c.send(ctx, b) }) })
		if err != nil {
			return err
		}
		for _, b := range batches {
			c.settle(b)
		}
	}
	for _, t := range transfers {
		failure := c.conclude(t)
		if errors.Is(failure, errForeign) {
			return failure
		}
		if failure != nil && (err == nil || errors.Is(err, errAwaitsBases)) {
			err = failure
		}
	}
	return err
}

func (t *transfer) done() bool { return raftnode.Position(t.draft.Position) == t.at }

func (c *coordinator) batches(transfers []*transfer) []*batch {
	batches := map[protocol.BrokerID]*batch{}
	for _, t := range transfers {
		if t.done() || t.rewound || len(t.sources) == 0 {
			continue
		}
		p := t.sources[0]
		if batches[p.id] == nil {
			batches[p.id] = &batch{peer: p, request: uploadRequest{Seq: c.state.Cut.Seq + 1}}
		}
		s := span{Shard: t.Shard, After: raftnode.Position(t.draft.Position), To: t.at}
		if timeline := c.state.Timeline; timeline != nil && s.After.Index == timeline.FirstIndex() {
			s.After.Term = 0 // no log has had this entry
		}
		b := batches[p.id]
		b.transfers, b.request.Spans = append(b.transfers, t), append(b.request.Spans, s)
	}
	return slices.Collect(maps.Values(batches))
}

func (c *coordinator) send(ctx context.Context, b *batch) error {
	p := b.peer
	resp, err := c.ask(ctx, p.id, uploadLimit, &request{Upload: &b.request})
	if err != nil {
		return err
	}
	if b.result = resp.Upload; len(b.result.Spans) != len(b.transfers) {
		return fmt.Errorf("broker %d has answered for %d of %d groups", p.id, len(b.result.Spans), len(b.transfers))
	}
	for _, s := range b.result.Spans {
		if len(s.Commands) > 0 && (p.verified == 0 || p.verified != p.Version.Epoch) {
			if err := c.readBack(ctx, p.id, s.Commands[0]); err != nil {
				return err
			}
			p.verified = p.Version.Epoch
			break
		}
	}
	return nil
}

// readBack proves that a broker uses the coordinator's store and key. Equal URLs may name two machines' own disks.
func (c *coordinator) readBack(ctx context.Context, from protocol.BrokerID, ref archive.Ref) error {
	if from == c.cfg.Self {
		return nil
	}
	_, err := c.cfg.Archive.ReadBlocks(ctx, ref)
	if archive.IsDamage(err) || errors.Is(err, archive.ErrKey) {
		return fmt.Errorf("brokers %d and %d do not share one store and key: %w", from, c.cfg.Self, err)
	}
	return err
}

// replicaError says that a broker works, but its replica of a group does not.
type replicaError struct{ error }

func (c *coordinator) settle(b *batch) {
	if b.err != nil {
		b.peer.avoidUntil = time.Now().Add(avoidFor)
		c.failed("an upload to the archive failed", b.err)
		for _, t := range b.transfers {
			t.sources, t.err = t.sources[1:], b.err
		}
		return
	}
	c.maxOffset = max(c.maxOffset, b.result.MaxOffset)
	for i, t := range b.transfers {
		switch s, d := &b.result.Spans[i], t.draft; {
		case s.Error != "":
			t.sources, t.err = t.sources[1:], cmp.Or[error](t.err, replicaError{fmt.Errorf("broker %d: %s", b.peer.id, s.Error)})
		case s.Gone || s.Rewound:
			t.sources, t.gone, t.rewound = t.sources[1:], true, s.Rewound
		default:
			d.Position, d.Commands, d.Check = archive.Position(s.Reached), append(d.Commands, s.Commands...), cmp.Or(s.Check, d.Check)
		}
	}
}

// conclude returns why a transfer has not reached its target, and breaks its draft if no retry could.
func (c *coordinator) conclude(t *transfer) error {
	d, ofReplica := t.draft, errors.As(t.err, new(replicaError))
	switch {
	case t.done():
		d.failing = time.Time{}
		return nil
	case t.rewound && !d.broken && c.mustContinue(t.group):
		return errOlderCopy
	case t.rewound || t.gone:
		if !d.broken || t.rewound {
			d.cancelBase()
		}
		d.previous = cmp.Or(d.Base, d.previous)
		d.broken, d.After, d.Position, d.Commands, d.Check, d.Base = true, t.at.Index, archive.Position{Index: t.at.Index}, nil, nil, nil
		c.Trigger()
		return errAwaitsBases
	case ofReplica && (t.named || c.mayExclude(t.group) && c.keepsFailing(d)):
		t.excluded = true
		return nil
	}
	return fmt.Errorf("%s: %w", t.group, cmp.Or(t.err, errors.New("no replica is available")))
}
