package meta

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/protocol"
)

// replaceBroker registers an empty data directory under an ID that is in use or retired.
type replaceBroker struct {
	Broker
	// former must be the registered directory, if there is one. It shows that the new broker knows of its predecessor,
	// and lets only one of two contenders win.
	former DirID
}

const replaceFields = registerFields + 1

// ReplaceBroker registers a broker with an empty data directory, whether or not its ID has been used. If the ID is
// registered with the directory former, the broker inherits that one's state and replicas, and must fence them
// (package recovery). If the ID is retired, the broker begins as a new one.
func (s *Service) ReplaceBroker(ctx context.Context, b Broker, former DirID) error {
	if err := s.Sync(ctx); err != nil {
		return err
	}
	im := s.Image()
	if old, known := im.Broker(b.ID); old.DirID == b.DirID || !known && !im.Retired(b.ID) {
		return s.RegisterBroker(ctx, b)
	}
	if err := s.Require(LevelSafeguards, "empty data directories under a used broker ID"); errors.Is(err, protocol.ErrUnavailable) {
		return err
	} else if err != nil { // The cluster cannot be finalised while the former broker is down.
		return protocol.Errorf(protocol.CodeUnsupported, "broker ID %d has been used, and a cluster below level %d cannot reuse it: "+
			"delete data_dir, join with an unused ID, and decommission broker %d if it is still listed", b.ID, LevelSafeguards, b.ID)
	}
	if err := checkBroker(&b); err != nil {
		return err
	}
	if err := im.checkOnlyCopies(b.ID); err != nil { // A broker that keeps asking must not fill the log.
		return err
	}
	_, err := s.change(ctx, &command{replace: &replaceBroker{Broker: b, former: former}})
	return err
}

// ReplacedBefore reports whether the broker's data directory replaced another one before a shard was created. The
// previous directory has then never been a member of that shard.
func (b Broker) ReplacedBefore(shard uint64) bool { return b.FirstShard != 0 && shard >= b.FirstShard }

// CheckMajorityWithout explains why an empty broker cannot replace one of at most two voters.
// The error is retryable, because the image may be old.
func (im *Image) CheckMajorityWithout(b Broker) error {
	old, _ := im.Broker(b.ID)
	if _, votes := im.Meta.On(b.ID); !votes || old.DirID == b.DirID || len(im.Meta.Replicas) > 2 {
		return nil
	}
	return protocol.Errorf(protocol.CodeUnavailable, "the metadata has the voters %v, and so no majority without the previous data directory of broker %d. "+
		"Restart the broker with that directory. If it is lost, run `trunkline cluster recover --lost %[2]d`", im.Meta.Brokers(), b.ID)
}

// maxNamedTopics bounds the topics that a refusal lists.
const maxNamedTopics = 5

// checkOnlyCopies refuses to replace a directory that has the only copy of a partition. A volume that is not mounted
// looks like a lost one, and a replaced directory can never return. Internal topics do not count, because an operator
// could not delete them.
func (im *Image) checkOnlyCopies(id protocol.BrokerID) *protocol.Error {
	var names []string
	isOnlyCopy := func(p Partition) bool { return len(p.Replicas) == 1 && p.Replicas[0].Broker == id }
	for t := range im.byName.Values() {
		if !protocol.InternalTopic(t.Name, t.Config.Compacted) && slices.ContainsFunc(t.Partitions, isOnlyCopy) {
			names = append(names, t.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	if more := len(names) - maxNamedTopics; more > 0 {
		names = append(names[:maxNamedTopics], fmt.Sprintf("and %d more", more))
	}
	return protocol.Errorf(protocol.CodeUnavailable, "the previous data directory of broker %d has the only copy of partitions of these topics: %s. "+
		"Check data_dir and its mount, and restart the broker. If the disk is lost, delete the topics, or run `trunkline cluster recover --lost %[1]d`; "+
		"the broker then joins by itself", id, strings.Join(names, ", "))
}

func (s *state) replaceBroker(r *replaceBroker) result {
	before := s.image
	old, known := before.Broker(r.ID)
	replaces := before.Retired(r.ID) || known && old.DirID != r.DirID
	switch {
	case before.Retired(r.ID):
		s.image = before.next()
		s.image.retired = nil
		for _, id := range before.retired {
			if id != r.ID {
				s.image.retired = append(s.image.retired, id)
			}
		}
		r.Founder = false
	case !known || old.DirID == r.DirID:
	case old.DirID != r.former:
		return refuse(protocol.Errorf(protocol.CodeUnavailable, "broker %d has the data directory %s by now", r.ID, old.DirID))
	case old.MetaRemoved:
		return refuse(protocol.Errorf(protocol.CodeUnavailable, "broker %d can return once it has been decommissioned", r.ID))
	case slices.ContainsFunc(before.brokers, func(b Broker) bool { return b.DirID == r.DirID }):
		return refuse(protocol.Errorf(protocol.CodeInvalidConfig, "data directory %s belongs to another broker", r.DirID))
	default:
		if err := before.checkOnlyCopies(r.ID); err != nil {
			return refuse(err)
		}
		if old.DirID.Lost() { // It was leaving only for want of a replacement.
			old.State = Active
		}
		old.DirID = r.DirID
		s.image = before.withBroker(old)
		s.resizeManaged(before.Staying())
	}
	if refusal := s.registerBroker(&r.Broker); refusal.code != 0 {
		s.image = before
		return refusal
	}
	if b, _ := s.image.Broker(r.ID); replaces {
		b.FirstShard = before.NextShard
		s.image = s.image.withBroker(b)
	}
	if before.Retired(r.ID) {
		s.renewMetaReplica(r.ID) // Raft never accepts the ID of a removed replica again.
	}
	return s.done(0, 0)
}

func (e *encoder) replaceBroker(r *replaceBroker) {
	e.head(kindReplaceBroker, replaceFields)
	e.broker(&r.Broker)
	e.levels(r.Levels)
	e.bytes(r.former[:])
}

func (d *decoder) replaceBroker() *replaceBroker {
	r := &replaceBroker{Broker: d.broker()}
	r.Levels = d.levels()
	copy(r.former[:], d.blob(len(r.former)))
	return r
}
