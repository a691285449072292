package meta

import (
	"context"
	"errors"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// replaceBroker registers an empty data directory under an ID that is in use or retired. It is written from
// LevelSafeguards on.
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
	_, err := s.change(ctx, &command{replace: &replaceBroker{Broker: b, former: former}})
	return err
}

func (s *state) replaceBroker(r *replaceBroker) result {
	before := s.image
	old, known := before.Broker(r.ID)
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
		old.DirID = r.DirID
		s.image = before.withBroker(old)
	}
	if refusal := s.registerBroker(&r.Broker); refusal.code != 0 {
		s.image = before
		return refusal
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
