package meta

import (
	"strconv"

	"github.com/trunkline/trunkline/protocol"
)

// state is everything that the metadata shard replicates. apply depends only on the state and the command (Inv1), and
// one goroutine uses it at a time.
//
// What every request needs is in the immutable image. Producers, answers and sessions change often and concern few
// readers, so they are kept outside it, and changing them wakes nobody who follows the image. Derived fields are not in
// a snapshot, and must never change a result.
type state struct {
	image        *Image
	producers    map[string]*producer              // by key, see producerKey
	producerIDs  map[protocol.ProducerID]*producer // the same by ID
	nextProducer uint64                            // number of the next named producer
	dated        bool                              // no producer was opened at an unknown time
	openedSince  int64                             // no producer was opened last before; a lower bound, Unix ms
	answers      resultCache
	sessions     []session // of the console, in the order of their logins

	loads map[protocol.BrokerID]*Load // derived from image: what each registered broker carries

	ownedProducers map[string]int      // derived from producers: how many each account owns
	qualifiedKeys  map[string][]string // derived from producers: the keys "account/name" of each name
}

func newState() *state {
	s := &state{image: newImage(), producers: map[string]*producer{}, producerIDs: map[protocol.ProducerID]*producer{}, nextProducer: 1}
	s.loads, s.ownedProducers, s.qualifiedKeys = loadsOf(s.image), map[string]int{}, map[string][]string{}
	return s
}

// loadsOf counts what each broker carries, with the replicas that moves add. The metadata shard does not count: it has
// a replica on each.
func loadsOf(im *Image) map[protocol.BrokerID]*Load {
	loads := make(map[protocol.BrokerID]*Load, len(im.brokers))
	for _, b := range im.brokers {
		loads[b.ID] = &Load{}
	}
	for t := range im.byID.Values() {
		countLoad(loads, t.Partitions, 1)
	}
	return loads
}

func countLoad(loads map[protocol.BrokerID]*Load, parts []Partition, by int) {
	for _, p := range parts {
		for i, r := range p.Replicas {
			l := loads[r.Broker]
			l.Replicas += by
			if i == 0 {
				l.Leaders += by
			}
		}
		if p.Move != nil && p.Move.Add != (Replica{}) {
			loads[p.Move.Add.Broker].Replicas += by
		}
	}
}

// apply executes one command and returns its answer.
func (s *state) apply(c *command) result {
	switch {
	case s.image.Timeline.SealedFor != "" && !s.passesSeal(c):
		return refuse(protocol.Errorf(protocol.CodeUnavailable, "the cluster is switching to site %s; nothing was changed", s.image.Timeline.SealedFor))
	case c.timeline != nil:
		return s.once(c.timeline.request, c.timeline.kind, "", func() result { return s.changeTimeline(c.timeline) })
	case c.recovery != nil:
		return s.once(c.recovery.request, kindRecover, "", func() result { return s.recover(&c.recovery.Recovery) })
	case c.manage != nil:
		return s.manageTopic(*c.manage)
	case c.create != nil && c.create.Replicas == 0 && !s.image.isLegacy():
		return s.once(c.create.RequestID, kindCreateTopic, c.create.Name, func() result { return s.createManaged(*c.create, c.avoid) })
	case c.create != nil:
		return s.once(c.create.RequestID, kindCreateTopic, c.create.Name, func() result { return s.createTopic(c.create, c.avoid) })
	case c.remove != nil:
		return s.once(c.remove.request, kindDeleteTopic, c.remove.Name, func() result { return s.deleteTopic(c.remove) })
	case c.alter != nil:
		return s.once(c.alter.request, kindAlterTopic, c.alter.Name, func() result { return s.alterTopic(c.alter, c.avoid) })
	case c.producer != nil:
		return s.initProducer(c.producer)
	case c.forget != nil:
		return s.once(c.forget.request, kindForgetProducer, c.forget.name, func() result { return s.forgetProducer(c.forget) })
	case c.broker != nil:
		return s.registerBroker(c.broker)
	case c.replace != nil:
		return s.replaceBroker(c.replace)
	case c.retire != nil:
		return s.retireBroker(c.retire.broker)
	case c.step != nil:
		return s.stepMove(c.step)
	case c.raise != nil:
		return s.raiseLevel(c.raise)
	case c.identity != nil:
		return s.once(c.identity.request, kindSetIdentity, c.identity.name, func() result { return s.setIdentity(c.identity) })
	case c.access != nil:
		return s.switchAccess(c.access)
	case c.subscription != nil:
		return s.once(c.subscription.request, kindSetSubscription, c.subscription.Name, func() result { return s.setSubscription(c.subscription) })
	case c.claim != nil:
		return s.once(c.claim.request, kindSetClaim, c.claim.name, func() result { return s.setClaim(c.claim) })
	case c.growth != nil:
		return s.announceGrowth(c.growth)
	case c.resumesRetention:
		return s.resumeRetention()
	case c.mapping != nil:
		return s.setMQTTMapping(c.mapping)
	case c.session != nil:
		return s.once(c.session.request, kindSetSession, "", func() result { return s.setSession(c.session) })
	case c.strict != nil:
		return s.setStrict(c.strict.on)
	case c.state != nil:
		name := strconv.FormatUint(uint64(c.state.broker), 10)
		return s.once(c.state.request, kindSetBrokerState, name, func() result { return s.setBrokerState(c.state) })
	case c.begin != nil:
		return s.once(c.begin.request, kindBeginMove, c.begin.TP.String(), func() result { return s.beginMove(c.begin) })
	case c.reassign != nil:
		return s.once(c.reassign.request, kindReassign, c.reassign.tp.String(), func() result { return s.reassign(c.reassign) })
	case c.elect != nil:
		return s.electLeader(c.elect)
	case c.prefer != nil:
		return s.once(c.prefer.request, kindPreferLeader, c.prefer.tp.String(), func() result { return s.preferLeader(c.prefer) })
	}
	return refuse(protocol.Errorf(protocol.CodeInvalidRequest, "empty metadata command"))
}

// once answers a request that was answered before with the same answer and runs any other.
func (s *state) once(request uint64, kind commandKind, name string, run func() result) result {
	if request == 0 {
		return run()
	}
	if a, ok := s.answers.get(request); ok {
		if a.kind != kind || a.name != name {
			return refuse(protocol.Errorf(protocol.CodeInvalidRequest,
				"request id %d was used for another request (%q): use a random one for each request", request, a.name))
		}
		return a.result
	}
	r := run()
	s.answers.put(cachedResult{request: request, kind: kind, name: name, result: r})
	return r
}

func (s *state) done(a, b uint64) result { return result{version: s.image.Version, a: a, b: b} }
