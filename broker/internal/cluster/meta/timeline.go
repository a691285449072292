package meta

import (
	"cmp"
	"context"
	"encoding/hex"
	"math"
	"slices"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
)

// Each generation advances the counters by more than a site can use up before it is replaced.
const (
	idStep            = 1_000_000_000
	producerEpochStep = 1_000_000
	versionStep       = 1 << 32
)

// maxTimelineNameBytes bounds the ID of a timeline and the name of a site.
const maxTimelineNameBytes = 256

// Timeline is the period since the cluster was founded, restored, recovered or moved to another site.
type Timeline struct {
	ID     string // empty until the cluster is first archived
	Number uint32
	Site   string
	// Generation is that of the latest forced timeline. A planned one keeps it, because it advances no counter.
	Generation uint32
	// TimeMs is when the timeline began, in Unix time. It is 0 for the one in which the cluster was founded.
	TimeMs int64
	// RecoveredMs is the TimeMs of the latest forced timeline, and LostSinceMs the time after which that may have lost
	// changes. Both are 0 if there was none.
	RecoveredMs, LostSinceMs int64
	// SealedFor names the site that is about to take over. While it is set, clients cannot change the metadata.
	// It equals Site while the switch is being called off.
	SealedFor string

	// The remaining fields are zero below LevelRelease05, and later timelines inherit them.

	// RetentionPaused says that nothing is deleted for its age, because the cluster was restored to a time whose records
	// may have expired since. It lasts until [Service.ResumeRetention].
	RetentionPaused bool
	// OffsetBase is that of the latest copy from which the cluster descends; see [archive.Timeline].
	OffsetBase protocol.Offset
}

// timelineCommand is one of three commands.
type timelineCommand struct {
	kind    commandKind // kindBeginTimeline, kindNameTimeline or kindSeal
	request uint64      // of a seal, so that a late copy cannot undo the next one
	version uint64      // of the metadata that a seal must find, or 0
	Timeline
	forced  bool
	members []Broker // by ID
}

// TimelineCommand returns the command with which the metadata begins a timeline. If the timeline has members, they
// replace the brokers, moves are dropped, and replicas are placed as [Reassign] says. Raft does not follow by itself:
// the caller must then seed the logs of all shards with their new members.
func TimelineCommand(t *archive.Timeline) []byte {
	r := &timelineCommand{kind: kindBeginTimeline, forced: t.Forced}
	r.Timeline = Timeline{ID: t.ID, Number: t.Number, Site: t.Site, Generation: t.Generation, TimeMs: t.TimeMs}
	r.RetentionPaused, r.OffsetBase = t.PausesRetention, t.OffsetBase
	if t.Forced {
		r.LostSinceMs = t.ParentTimeMs
	}
	for _, m := range t.Members {
		b := Broker{ID: m.Broker, Listen: m.Listen, Admin: m.Admin, RaftAddr: m.Raft, Zone: m.Zone}
		// A command without a valid directory ID is refused.
		if id, err := hex.DecodeString(m.DirID); err == nil && len(id) == len(b.DirID) {
			b.DirID = DirID(id)
		}
		r.members = append(r.members, b)
	}
	slices.SortFunc(r.members, func(a, b Broker) int { return cmp.Compare(a.ID, b.ID) })
	return (&command{timeline: r}).encode()
}

// NameTimeline gives the timeline an ID and a site, unless it has an ID already. The image then shows which one counts.
func (s *Service) NameTimeline(ctx context.Context, id, site string) error {
	return s.changeTimeline(ctx, &timelineCommand{kind: kindNameTimeline, Timeline: Timeline{ID: id, Site: site}})
}

// Seal makes the metadata refuse clients' changes with CodeUnavailable, so that a site can take over without losing
// any. The site "" lifts the seal.
func (s *Service) Seal(ctx context.Context, site string) error {
	return s.Reseal(ctx, site, 0)
}

// Reseal is Seal, but fails if the metadata has changed since a version.
func (s *Service) Reseal(ctx context.Context, site string, version uint64) error {
	return s.changeTimeline(ctx, &timelineCommand{kind: kindSeal, request: randomID(), version: version, Timeline: Timeline{SealedFor: site}})
}

// refusal applies Config.Refusal, except to what a cluster needs in order to start, to heal and to let operators in.
func (s *Service) refusal(c *command) *protocol.Error {
	if s.cfg.Refusal == nil || c.changesMembers() {
		return nil
	}
	ownIdentity := c.identity != nil && c.identity.name == access.Local(s.cfg.Self)
	starts := ownIdentity || c.timeline != nil || c.raise != nil
	admitsOperators := c.session != nil || c.access != nil && !s.Image().Access.Decided
	if starts || admitsOperators {
		return nil
	}
	return s.cfg.Refusal()
}

// changesMembers reports whether the command changes the brokers, or moves replicas between them.
func (c *command) changesMembers() bool {
	registers := c.broker != nil || c.replace != nil
	changesState := c.state != nil || c.retire != nil
	movesReplicas := c.begin != nil || c.step != nil || c.recovery != nil
	return registers || changesState || movesReplicas
}

func (s *Service) changeTimeline(ctx context.Context, r *timelineCommand) error {
	_, err := s.change(ctx, &command{timeline: r})
	return err
}

func (s *state) changeTimeline(r *timelineCommand) result {
	next := s.image.Timeline
	switch {
	case s.image.isLegacy():
		return refuse(protocol.Errorf(protocol.CodeUnsupported, "timelines need level %d", LevelSafeguards))
	case r.kind == kindBeginTimeline:
		return s.beginTimeline(r)
	case r.version != 0 && r.version != s.image.Version:
		return refuse(protocol.Errorf(protocol.CodeUnavailable, "the metadata has changed since version %d", r.version))
	case r.kind == kindSeal:
		next.SealedFor = r.SealedFor
	case next.ID == "":
		next.ID, next.Site = r.ID, r.Site
	}
	if next != s.image.Timeline {
		s.image = s.image.next()
		s.image.Timeline = next
	}
	return s.done(0, 0)
}

// passesSeal reports whether sealed metadata executes a command. It executes what brokers need in order to restart, and
// operators to log in, because the next site does not miss any of that. It also repeats the answers that it has given.
func (s *state) passesSeal(c *command) bool {
	var request uint64
	switch {
	case c.timeline != nil, c.broker != nil, c.replace != nil, c.mapping != nil, c.step != nil:
		return true
	case c.session != nil:
		return c.session.action != sessionEnd
	case c.identity != nil:
		if slices.ContainsFunc(s.image.brokers, func(b Broker) bool { return c.identity.name == access.Local(b.ID) }) {
			return true
		}
		request = c.identity.request
	case c.create != nil:
		request = c.create.RequestID
	case c.remove != nil:
		request = c.remove.request
	case c.forget != nil:
		request = c.forget.request
	}
	_, answered := s.answers.get(request)
	return answered
}

func (s *state) beginTimeline(r *timelineCommand) result {
	old := s.image.Timeline
	next := r.Timeline
	next.RecoveredMs = next.TimeMs
	if !r.forced || next.Generation < old.Generation {
		next.Generation, next.RecoveredMs, next.LostSinceMs = old.Generation, old.RecoveredMs, old.LostSinceMs
	}
	next.RetentionPaused, next.OffsetBase = old.RetentionPaused, old.OffsetBase
	if s.image.Level >= LevelRelease05 {
		next.RetentionPaused, next.OffsetBase = old.RetentionPaused || r.RetentionPaused, max(old.OffsetBase, r.OffsetBase)
	}
	if next.ID == old.ID && next.Number == old.Number && next.Generation == old.Generation {
		return s.done(0, 0)
	}
	for i := range r.members {
		if err := checkBroker(&r.members[i]); err != nil {
			return refuse(err)
		}
		if i > 0 && r.members[i-1].ID >= r.members[i].ID {
			return refuse(protocol.Errorf(protocol.CodeInvalidConfig, "the timeline lists broker %d twice", r.members[i].ID))
		}
	}
	staying := s.image.Staying()
	s.image = s.image.next()
	s.image.Timeline = next
	// Clients ignore lower versions, and even sealed metadata gets new ones when its brokers restart.
	s.image.Version = max(s.image.Version, (uint64(r.Number)+uint64(r.Generation))*versionStep)
	if next.Generation > old.Generation {
		s.advanceCounters(uint64(next.Generation - old.Generation))
	}
	if len(r.members) > 0 {
		s.image.replaceMembers(r.members)
		s.image.reassignAll()
		s.loads = loadsOf(s.image)
		s.resizeManaged(staying)
	}
	return s.done(0, 0)
}

// advanceCounters skips the numbers that the lost part of the history may have handed out. The image must be
// unpublished.
func (s *state) advanceCounters(generations uint64) {
	im, skip := s.image, generations*idStep
	im.NextTopic += protocol.TopicID(skip)
	im.NextShard += skip
	im.NextReplica += skip
	im.NextMove += skip
	s.nextProducer += skip
	for _, p := range s.producers {
		p.epoch = protocol.ProducerEpoch(min(uint64(p.epoch)+generations*producerEpochStep, math.MaxUint32))
		clear(p.nonces[:]) // A nonce stands for an epoch by its position.
	}
}

// replaceMembers replaces the brokers of an unpublished image. Nothing is kept of a broker whose directory changes, so
// that a copy of a cluster never refers anybody to the original.
//
// If some directory stays, the missing brokers may still return, so they are retired. On a new site their IDs are free.
func (im *Image) replaceMembers(members []Broker) {
	former := *im
	im.brokers = slices.Clone(members)
	inPlace := false
	for i := range im.brokers {
		b := &im.brokers[i]
		b.State, b.Levels = Active, protocol.Levels{Lowest: im.Level, Highest: im.Level}
		if old, _ := former.Broker(b.ID); old.DirID == b.DirID {
			b.Levels, b.Kafka, b.Listeners, b.MetaReplica = old.Levels, old.Kafka, old.Listeners, old.MetaReplica
			b.FirstShard = old.FirstShard
			inPlace = true
		}
	}
	gone := func(id protocol.BrokerID) bool { _, found := im.findBroker(id); return !found }
	im.retired = nil
	for _, id := range former.retired {
		if gone(id) {
			im.retired = append(im.retired, id)
		}
	}
	for _, b := range former.brokers {
		if !gone(b.ID) {
			continue
		}
		im.withoutIdentity(access.Local(b.ID))
		if inPlace && len(im.retired) < MaxRetired {
			im.retired = append(im.retired, b.ID)
		}
	}
	slices.Sort(im.retired)
	im.MQTTMappings = slices.Clone(im.MQTTMappings)
	for i := range im.MQTTMappings {
		m := &im.MQTTMappings[i]
		m.Brokers = slices.DeleteFunc(slices.Clone(m.Brokers), gone)
		if len(m.Brokers) == 0 {
			m.Brokers, m.Until = nil, cmp.Or(m.Until, im.Timeline.TimeMs)
		}
	}
}

// reassignAll places all shards of an unpublished image on its brokers. Topics keep the replication factor that they
// ask for, so they regain it when a small site grows, or hands the cluster back.
func (im *Image) reassignAll() {
	ids := make([]protocol.BrokerID, len(im.brokers))
	for i, b := range im.brokers {
		ids[i] = b.ID
	}
	im.moves = nil
	im.Meta = Partition{Shard: im.Meta.Shard, Replicas: Reassign(im.Meta, ids)}
	for i, r := range im.Meta.Replicas {
		im.Meta.Replicas[i].ReplicaID = im.MetaReplica(r.Broker)
	}
	for old := range im.byID.Values() {
		t := *old
		t.Partitions = make([]Partition, len(old.Partitions))
		for k, p := range old.Partitions {
			placed := Partition{Shard: p.Shard, Replicas: Reassign(p, ids)}
			for _, r := range placed.Replicas {
				if r.ReplicaID < FirstReplica {
					placed.Founders = append(placed.Founders, r.Broker)
				}
			}
			t.Partitions[k] = placed
		}
		im.putTopic(&t)
	}
}

// Reassign returns the replicas that a partition has after a timeline with the given brokers has begun. A replica stays
// if its broker's ID is among them. The others go to brokers that have none, as far as there are any, and take those
// brokers' IDs. The result depends neither on a move nor on the order of the brokers.
func Reassign(p Partition, brokers []protocol.BrokerID) []Replica {
	free := slices.DeleteFunc(slices.Sorted(slices.Values(brokers)), func(b protocol.BrokerID) bool {
		_, taken := p.On(b)
		return taken
	})
	var replicas []Replica
	var moved uint64
	for _, r := range p.Replicas {
		if slices.Contains(brokers, r.Broker) {
			replicas = append(replicas, r)
		} else if n := uint64(len(free)); moved < n {
			b := free[(p.Shard+moved)%n]
			replicas = append(replicas, Replica{Broker: b, ReplicaID: uint64(b)})
			moved++
		}
	}
	return replicas
}

const timelineCommandFields, restoredFields = 12, 2

// restored writes the fields that a timeline has from LevelRelease05 on.
func (e *encoder) restored(t *Timeline) {
	e.bool(t.RetentionPaused)
	e.uint(uint64(t.OffsetBase))
}

func (d *decoder) restored(t *Timeline) {
	t.RetentionPaused, t.OffsetBase = d.bool(), protocol.Offset(d.uint())
}

func (e *encoder) timeline(t *Timeline) {
	e.str(t.ID)
	e.uint(uint64(t.Number))
	e.str(t.Site)
	e.uint(uint64(t.Generation))
	e.uint(uint64(t.TimeMs))
	e.uint(uint64(t.RecoveredMs))
	e.uint(uint64(t.LostSinceMs))
	e.str(t.SealedFor)
}

func (d *decoder) timeline() Timeline {
	return Timeline{
		ID: d.str(maxTimelineNameBytes), Number: uint32(d.uintMax(math.MaxUint32)), Site: d.str(maxTimelineNameBytes),
		Generation: uint32(d.uintMax(math.MaxUint32)), TimeMs: d.time(), RecoveredMs: d.time(), LostSinceMs: d.time(),
		SealedFor: d.str(maxTimelineNameBytes),
	}
}

func (e *encoder) timelineCommand(r *timelineCommand) {
	fields := timelineCommandFields
	if r.RetentionPaused || r.OffsetBase > 0 {
		fields += restoredFields
	}
	e.head(r.kind, fields)
	e.uint(r.request)
	e.uint(r.version)
	e.timeline(&r.Timeline)
	e.bool(r.forced)
	e.array(brokerFields * len(r.members))
	for i := range r.members {
		e.broker(&r.members[i])
	}
	if fields > timelineCommandFields {
		e.restored(&r.Timeline)
	}
}

func (d *decoder) timelineCommand(kind commandKind) *timelineCommand {
	r := &timelineCommand{kind: kind, request: d.uint(), version: d.uint(), Timeline: d.timeline(), forced: d.bool()}
	for range d.array(brokerFields*MaxBrokers) / brokerFields {
		r.members = append(r.members, d.broker())
	}
	return r
}
