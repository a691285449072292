package meta

import (
	"slices"

	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/protocol"
)

// This file has the rules and the snapshot formats of the levels below LevelSafeguards. No broker serves at those
// levels, but none of this can be deleted or changed:
//   - Every cluster's log begins at level 1, even that of a new one, and must replay with the results that it had.
//   - A replica may write a snapshot in the middle of a replay, and replicas compare that encoding.

// The levels below LevelSafeguards. Each lists what it has brought. Never renumber.
const (
	// LevelFirst is the format of releases without levels: snapshots and identity.json of version 2.
	LevelFirst = protocol.FirstLevel
	// LevelInMetadata stores the level, and the levels that each broker supports, in the metadata: snapshots and
	// identity.json of version 3.
	LevelInMetadata protocol.Level = 2
	// LevelProducerExpiry lets partitions forget named producers that are idle: commands of version 2, checkpoints and
	// snapshots of version 2. Commands that place new partitions name the brokers to avoid.
	LevelProducerExpiry protocol.Level = 3
	// LevelSubscriptionExpiry records when each producer's name was last opened, and can forget names: snapshots of
	// version 4, kindForgetProducer. Partitions record when subscriptions were used, and can forget them: commands,
	// checkpoints and snapshots of version 3.
	LevelSubscriptionExpiry protocol.Level = 4
	// LevelWorkQueues lets workers share subscriptions: commands of version 4, checkpoints and snapshots of version 4.
	LevelWorkQueues protocol.Level = 5
	// LevelAccessControl keeps identities, and who owns each producer's name: snapshots of version 5, kindSetIdentity,
	// kindSwitchAccess.
	LevelAccessControl = protocol.AccessLevel
	// LevelWriteOnce lets brokers write large batches once: bulk files in the journal, and segments that link them.
	// Rounds of the journal may share a block.
	LevelWriteOnce protocol.Level = 7
	// LevelPolicies stores the policies of subscriptions and the limits of tenants in the metadata. It brings:
	//   - Strict mode: snapshots of version 6, kindSetStrict, kindSetSubscription.
	//   - Separate producers of the same name for different accounts; see producerKey.
	//   - Identities that record who created, granted, issued and suspended what, and several identities for a relayed
	//     client.
	//   - Rules that are limited to a prefix of keys or correlation IDs.
	//   - Console logins that hold on all brokers: kindSetSession.
	//   - Compacted topics: two more fields in kindCreateTopic, kindAlterTopic and a snapshot's topic, partition
	//     commands and checkpoints of version 5, and a key index in the directories and snapshots of their partitions.
	//   - The address of a broker's Kafka listener, and a topic's partitioner and Kafka settings: more fields in
	//     kindRegisterBroker, kindCreateTopic, kindAlterTopic and snapshots.
	//   - Queue retention: one more field in the same places, and the operations of state/queue_retention.go.
	LevelPolicies protocol.Level = 8
)

// initialLevel is the level of an empty state.
const initialLevel = LevelFirst

// isLegacy reports whether the image is below LevelSafeguards. It then has no managed topics, timeline or templates of
// subscriptions, and does not mark the producers of imports.
func (im *Image) isLegacy() bool { return im.Level < LevelSafeguards }

// migrateFrom changes an image that is not published yet, and whose level has just been raised from another.
func (im *Image) migrateFrom(former protocol.Level) {
	if former < LevelSafeguards && !im.isLegacy() {
		im.migrateKafkaTopics()
	}
}

// migrateKafkaTopics gives the compacted topics of Kafka clients Kafka's rules, in an image that is not published yet.
// If the cluster serves such clients, its topics also keep the limits that they had before Kafka's defaults applied.
func (im *Image) migrateKafkaTopics() {
	servesKafka := slices.ContainsFunc(im.brokers, func(b Broker) bool { return b.Kafka != "" })
	for t := range im.byID.Values() {
		config := topicrules.WithLogCompaction(t.Name, t.Config)
		if servesKafka && !protocol.InternalTopic(t.Name, config.Compacted) {
			config = kafkasettings.WithFormerLimits(config)
		}
		if config != t.Config {
			c := *t
			c.Config = config
			im.putTopic(&c)
		}
	}
}

// ignoresLevels reports whether any broker may register, whatever levels it supports. Releases without levels apply the
// same command, and must reach the same state.
func (im *Image) ignoresLevels() bool { return im.Level < LevelInMetadata }

// dropUnstoredFields clears the fields of a registering broker that the image's level does not store.
func (im *Image) dropUnstoredFields(b *Broker) {
	if im.Level < LevelInMetadata {
		b.Levels = protocol.Levels{}
	}
	if im.Level < LevelPolicies {
		b.Kafka = ""
	}
	if im.Level < LevelSafeguards {
		b.Listeners = ""
	}
}

// hasFixedVoters reports whether the number of the metadata's voters is fixed. A broker that loses its vote then gets
// no new replica of the metadata, and cannot serve any more.
func (im *Image) hasFixedVoters() bool { return im.isLegacy() }

// checkFixedVoters refuses a move that would leave a broker that stays without a replica of the metadata.
func (im *Image) checkFixedVoters(tp protocol.TopicPartition, remove protocol.BrokerID) *protocol.Error {
	b, _ := im.Broker(remove)
	if !im.hasFixedVoters() || tp != Metadata || b.State == Leaving {
		return nil
	}
	return protocol.Errorf(protocol.CodeInvalidRequest,
		"broker %d is %s: only one that is leaving can lose its replica of the metadata", b.ID, b.State)
}

// hasGlobalProducerNames reports whether a name means the same producer for all accounts. That producer has one owner,
// which may be Anonymous, and no adopters.
func (im *Image) hasGlobalProducerNames() bool { return im.Level < LevelPolicies }

// dateProducers gives the current time to the producers that were opened below LevelSubscriptionExpiry, and so have
// none. The flag dated only saves the scan and changes no result, so it need not be in a snapshot.
func (s *state) dateProducers(now int64) {
	if now == 0 || s.dated {
		return
	}
	s.dated = true
	for _, p := range s.producers {
		if p.opened == 0 {
			p.opened = now
		}
	}
}

// The versions of snapshots before snapshotSettings. Each appends fields to the records of the one before it.
const (
	snapshotFirst    = 2
	snapshotStated   = 3 // has the cluster's level, and the levels of each broker
	snapshotOpened   = 4 // has when producers were opened
	snapshotGoverned = 5 // has identities, and who owns producers
	snapshotPolicies = 6 // has the adopters of producers, strict mode, subscriptions and sessions

	// oldestSnapshot is the oldest version that is read.
	oldestSnapshot = snapshotFirst
)

// The numbers of fields that records had when they were introduced.
const (
	firstCounterFields  = 6
	firstMemberFields   = brokerFields + 2
	firstProducerFields = 3 + rememberedNonces
	firstAccessFields   = 3
)

// legacyVersionAt is versionAt below LevelSafeguards.
func legacyVersionAt(level protocol.Level) byte {
	switch {
	case level < LevelInMetadata:
		return snapshotFirst
	case level < LevelSubscriptionExpiry:
		return snapshotStated
	case level < LevelAccessControl:
		return snapshotOpened
	case level < LevelPolicies:
		return snapshotGoverned
	}
	return snapshotPolicies
}

// legacyState is state for the versions before snapshotSettings.
func (w *snapshotWriter) legacyState(s *state) {
	im := s.image
	w.legacyHeader(s)
	w.placements(im)
	w.producers(s, w.legacyProducer)
	w.answers(s)
	switch w.version {
	case snapshotGoverned:
		w.array(firstAccessFields)
		w.accessState(im.Access)
	case snapshotPolicies:
		w.identities(im.Access)
		w.subscriptions(im)
		w.sessions(s.sessions)
	}
}

// legacyContents reads what legacyState has written.
func (d *snapshotReader) legacyContents(s *state, im *Image) {
	d.legacyHeader(s, im)
	d.placements(im)
	d.list(MaxNamedProducers, func() { d.addLegacyProducer(s) })
	d.list(rememberedRequests, func() { d.addAnswer(s) })
	switch d.version {
	case snapshotGoverned:
		extra := d.fields(firstAccessFields)
		im.Access = d.accessState()
		d.rest(extra)
	case snapshotPolicies:
		im.Access = d.identities()
		d.list(MaxSubscriptions, func() { d.addSubscription(im) })
		s.sessions = d.sessions()
	}
}

func (w *snapshotWriter) legacyHeader(s *state) {
	if w.version >= snapshotStated {
		w.header(s)
		return
	}
	w.array(firstCounterFields)
	w.counters(s)
	w.array(len(s.image.brokers))
	for i := range s.image.brokers {
		w.array(firstMemberFields)
		w.member(&s.image.brokers[i])
	}
}

func (d *snapshotReader) legacyHeader(s *state, im *Image) {
	if d.version >= snapshotStated {
		d.header(s, im)
		return
	}
	extra := d.fields(firstCounterFields)
	d.counters(s, im)
	d.rest(extra)
	d.list(MaxBrokers, func() {
		extra := d.fields(firstMemberFields)
		im.brokers = append(im.brokers, d.member())
		d.rest(extra)
	})
}

// legacyProducerFields returns how many fields a producer has in a version before snapshotPolicies.
func legacyProducerFields(version byte) int {
	switch version {
	case snapshotGoverned:
		return firstProducerFields + 2
	case snapshotOpened:
		return firstProducerFields + 1
	}
	return firstProducerFields
}

func (w *snapshotWriter) legacyProducer(key string, p *producer) {
	if w.version >= snapshotPolicies {
		w.producer(key, p)
		return
	}
	w.array(legacyProducerFields(w.version))
	w.producerEpoch(key, p)
	if w.version >= snapshotOpened {
		w.uint(uint64(p.opened))
	}
	if w.version >= snapshotGoverned {
		w.str(p.owner)
	}
}

func (d *snapshotReader) addLegacyProducer(s *state) {
	if d.version >= snapshotPolicies {
		d.addProducer(s)
		return
	}
	extra := d.fields(legacyProducerFields(d.version))
	key, p := d.producerEpoch()
	if d.version >= snapshotOpened {
		p.opened = d.time()
	}
	if d.version >= snapshotGoverned {
		p.owner = d.str(protocol.MaxNameBytes)
	}
	d.rest(extra)
	s.addProducer(key, p)
}
