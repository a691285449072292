package meta

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/protocol"
)

// The cluster levels. Each lists what brokers may write and send only once the cluster has reached it, because brokers
// of lower levels cannot read that. Never renumber. The levels at which no broker serves any more are in legacy.go.
const (
	// LevelSafeguards lets partitions track which records a subscription has handled, and replay or import the state of
	// a queue: commands of version 6, checkpoints and snapshots of version 8. It also brings:
	//   - Transactions that require a lock.
	//   - Log compaction, strict partitioning, a segment age, Kafka's keys and assigned replicas for topics: more
	//     fields in kindCreateTopic and kindAlterTopic, and snapshots of version 7. Reaching the level changes topics;
	//     see migrateKafkaTopics.
	//   - Markers and log compaction in partitions: control batches, more rows in a key index, and checkpoints of
	//     version 9.
	//   - The brokers' MQTT rules (kindSetMQTTMapping), and partial states of MQTT sessions.
	//   - Voters and managed topics that follow the size of the cluster: Broker.MetaReplica, kindManageTopic,
	//     kindKeepBoth.
	//   - The cluster's timeline: kindBeginTimeline, kindNameTimeline, kindSeal.
	LevelSafeguards protocol.Level = 9
	// LevelRelease05 is the level of release 0.5. All levels below it are released, and therefore frozen.
	//   - Certificate credentials name their kind and CA, and identities list the suspended members of their fleets.
	//   - The hash of a password may have more than 16384 iterations.
	//   - Subscriptions store their key filter, in one more field.
	//   - A partition can be restored with its offsets, and is then held: state.codeRestoreLog, and two more phases
	//     of an import in checkpoints.
	//   - Subscriptions have owners: kindSetClaim, and snapshots of version 8.
	//   - Topics can have the default partitioner and the default replicas: two more fields in kindCreateTopic and
	//     snapshots.
	//   - Cursors record which tombstones they need: partition commands of version 7, and a flag in checkpoints.
	//   - A compare-and-set keeps the expiry of its key: partition commands of version 7.
	//   - Queues store the time of an outcome and which messages are replayed, and idempotency keys store a digest:
	//     partition commands of version 7, and another flag in checkpoints.
	//   - Records may have relative times, and a dead letter is resent to one subscription: attr.DeliverAfter, attr.OnlyFor.
	//   - Idempotency keys outlast added partitions: kindAnnounceGrowth, two more fields of a topic in snapshots, and
	//     state.codeKeyClaim.
	//   - Replicas refuse to add partitions beside an ordered queue, and a growth outdates a pending kindSetSubscription.
	//   - Queues have a default dead-letter topic, and a policy may have protocol.DropDeadLetters. Such a topic names its
	//     source in one more field in snapshots, and is deleted with it.
	//   - A timeline can pause retention, and has a base for offsets: kindResumeRetention, and two more fields in
	//     kindBeginTimeline and snapshots.
	//   - Partitions reserve offsets: state.codeReserve, a flag in checkpoints, and timeline commands of version 7.
	LevelRelease05 protocol.Level = 10
)

// Understood returns the range of levels at which this release serves. Lowest is the level of the previous release, from
// which a cluster can roll. Package upgrade raises a cluster that is below it.
func Understood() protocol.Levels {
	return protocol.Levels{Lowest: LevelSafeguards, Highest: LevelRelease05}
}

// LevelReleased is the highest level of the latest release. Tests require frozen fixtures of every format up to it.
const LevelReleased = LevelSafeguards

// errNewerLevel stops the replica like a command of a newer version: what comes next may not be readable.
var errNewerLevel = errors.New("the cluster was finalised at a level that this release does not understand: install the release that " +
	"the other brokers run")

// checkLevel refuses a state whose level this software does not understand.
func (s *state) checkLevel() error {
	if level := s.image.Level; level > Understood().Highest {
		return fmt.Errorf("level %d, this release understands %s: %w", level, Understood(), errNewerLevel)
	}
	return nil
}

// AllUnderstand reports whether every broker has last started with a release that understands a level.
func (im *Image) AllUnderstand(level protocol.Level) bool {
	return im.Level >= level || !slices.ContainsFunc(im.brokers, func(b Broker) bool { return !b.Levels.Has(level) })
}

// SupportedLevels is a broker's report of the levels that it supports.
type SupportedLevels struct {
	Broker protocol.BrokerID
	Levels protocol.Levels
}

// raiseLevel raises the level of the cluster. It carries every broker's report, because the state does not store the
// reports at the level at which every cluster begins.
type raiseLevel struct {
	level   protocol.Level
	reports []SupportedLevels
	// strict turns strict mode on in the same step, so that no client sees a new cluster at its level without it.
	strict bool
}

// raiseLevel never lowers the level, and refuses one that some broker is not known to understand.
func (s *state) raiseLevel(r *raiseLevel) result {
	if r.level <= s.image.Level {
		return s.done(uint64(s.image.Level), 0)
	}
	if err := s.heldBack(r); err != nil {
		return refuse(err)
	}
	s.image = s.image.withLevel(r)
	if r.strict {
		s.setStrict(true)
	}
	return s.done(uint64(r.level), 0)
}

// heldBack names the brokers that keep the cluster from having a level.
func (s *state) heldBack(r *raiseLevel) *protocol.Error {
	said := make(map[protocol.BrokerID]protocol.Levels, len(r.reports))
	for _, w := range r.reports {
		said[w.Broker] = w.Levels
	}
	var why []string
	for _, b := range s.image.brokers {
		levels, known := said[b.ID]
		switch {
		case !known:
			why = append(why, fmt.Sprintf("broker %d did not say what it understands", b.ID))
		case !levels.Has(r.level):
			why = append(why, fmt.Sprintf("broker %d understands %s", b.ID, levels))
		}
	}
	if len(why) == 0 {
		return nil
	}
	return protocol.Errorf(protocol.CodeInvalidRequest, "the cluster stays at level %d, and cannot have level %d: %s",
		s.image.Level, r.level, strings.Join(why, "; "))
}

// withLevel returns a copy at another level, with each broker's report.
func (im *Image) withLevel(r *raiseLevel) *Image {
	c := im.next()
	c.Level = r.level
	c.migrateFrom(im.Level)
	c.brokers = make([]Broker, len(im.brokers))
	copy(c.brokers, im.brokers)
	for _, w := range r.reports {
		if i, ok := c.findBroker(w.Broker); ok {
			c.brokers[i].Levels = w.Levels.Stated()
		}
	}
	return c
}

// checkLevels refuses a broker that does not support the level of the cluster.
func (s *state) checkLevels(b *Broker) *protocol.Error {
	if s.image.ignoresLevels() || b.Levels.Has(s.image.Level) {
		return nil
	}
	return protocol.Errorf(protocol.CodeInvalidConfig, "%s", Refusal(s.image.Level, b.ID, b.Levels))
}

// Refusal returns the message for a broker that does not support the level of the cluster.
func Refusal(level protocol.Level, id protocol.BrokerID, levels protocol.Levels) string {
	if levels.Stated().Highest < level {
		return fmt.Sprintf("the cluster was finalised at level %d, and broker %d runs a release that understands %s: there is no way "+
			"back to that release, install the one that the other brokers run", level, id, levels)
	}
	return fmt.Sprintf("the cluster is at level %d, and broker %d runs a release that understands %s: install a release that understands "+
		"both on all brokers first, and run `trunkline cluster finalize`", level, id, levels)
}

// RaiseLevel raises the cluster's level and returns the resulting one. It is refused (CodeInvalidRequest) if a broker's
// report is missing or lacks the level. A level that the cluster has already reached succeeds.
func (s *Service) RaiseLevel(ctx context.Context, level protocol.Level, reports []SupportedLevels) (protocol.Level, error) {
	res, err := s.change(ctx, &command{raise: &raiseLevel{level: level, reports: reports}})
	return protocol.Level(res.a), err
}

// FoundLevel is RaiseLevel for a cluster that does not serve yet. It also turns strict mode on.
func (s *Service) FoundLevel(ctx context.Context, level protocol.Level, reports []SupportedLevels) (protocol.Level, error) {
	res, err := s.change(ctx, &command{raise: &raiseLevel{level: level, reports: reports, strict: true}})
	return protocol.Level(res.a), err
}

// Require refuses a feature, named in the plural, until the cluster has the level that it needs. The refusal is
// retryable while the cluster is about to reach that level by itself.
func (s *Service) Require(level protocol.Level, features string) error {
	// This is read before the image, because it turns false once the image has the level.
	coming := s.cfg.LevelComing != nil && s.cfg.LevelComing(level)
	switch has := s.Image().Level; {
	case has >= level:
		return nil
	case coming:
		return protocol.Errorf(protocol.CodeUnavailable, "%s need level %d, which broker %d waits for: it has just started, or not all founders "+
			"of the cluster have", features, level, s.cfg.Self)
	default:
		return protocol.Errorf(protocol.CodeUnsupported, "%s need level %d, and the cluster is at level %d: once all brokers run this release, "+
			"run `trunkline cluster finalize`", features, level, has)
	}
}

// levelFields counts the level and the reports, [broker, lowest, highest, ...].
const levelFields = 2

func (e *encoder) raise(r *raiseLevel) {
	fields := levelFields
	if r.strict {
		fields++
	}
	e.head(kindRaiseLevel, fields)
	e.uint(uint64(r.level))
	e.array(3 * len(r.reports))
	for _, w := range r.reports {
		e.uint(uint64(w.Broker))
		e.levels(w.Levels)
	}
	if r.strict {
		e.bool(true)
	}
}

func (e *encoder) levels(l protocol.Levels) {
	e.uint(uint64(l.Lowest))
	e.uint(uint64(l.Highest))
}

func (d *decoder) raise() *raiseLevel {
	r := &raiseLevel{level: d.level()}
	n := d.array(3 * MaxBrokers)
	if n%3 != 0 {
		d.fail("what brokers understand has %d fields: three for each are needed", n)
	}
	for range n / 3 {
		r.reports = append(r.reports, SupportedLevels{Broker: protocol.BrokerID(d.uint()), Levels: d.levels()})
	}
	return r
}

func (d *decoder) level() protocol.Level { return protocol.Level(d.uintMax(1<<8 - 1)) }

func (d *decoder) levels() protocol.Levels {
	return protocol.Levels{Lowest: d.level(), Highest: d.level()}
}
