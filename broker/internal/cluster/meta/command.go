package meta

import (
	"bytes"
	"errors"
	"fmt"
	"math"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A command is a msgpack array [version, kind, fields...]. Kinds are never renumbered. A change that older brokers
// would apply differently needs a new version or kind, at which they stop instead of diverging. It is therefore written
// only from a new level on. Older brokers skip additional numbers, texts and flags at the end, so those may be added at
// any time, provided that they have no effect below that level.
const commandVersion = 2

type commandKind uint8

// The kinds of commands, each with its fields. Brackets enclose a list or optional fields, and "?" marks a field that
// may be nil.
const (
	// request, name, partitions, replicas (0: managed), retention ms, retention bytes, segment bytes,
	// [avoid, [lag ms, tombstone ms, [kafkaConfig, [queue retention, [settings, [defaults]]]]]]
	kindCreateTopic commandKind = 1
	// request, name, topic id
	kindDeleteTopic commandKind = 2
	// request, name, partitions?, retention ms?, retention bytes?, segment bytes?, replicas?,
	// [avoid, [lag ms?, tombstone ms?, [kafkaAlter, [queue retention?, [settings]]]]]
	kindAlterTopic commandKind = 3
	// nonce, name, [now ms, forget before ms, [owner]]
	kindInitProducer commandKind = 4
	// id, listen, admin, raft address, directory id, zone, founder, lowest, highest level, [Kafka address, [listeners]]
	kindRegisterBroker commandKind = 5
	// request, broker, from (0: any), to
	kindSetBrokerState commandKind = 6
	// broker
	kindRetireBroker commandKind = 7
	// request, topic, partition, add, remove, [brokers], [pinned, [target]]
	kindBeginMove commandKind = 8
	// move
	kindFinishMove commandKind = 9
	// move
	kindUndoMove commandKind = 10
	// move
	kindUndoneMove commandKind = 11
	// request, topic, partition, broker
	kindPreferLeader commandKind = 12
	// level, [broker, lowest, highest, ...], [strict]; only if all brokers are known to understand the level
	kindRaiseLevel commandKind = 13
	// request, name
	kindForgetProducer commandKind = 14
	// request, name, revision that it was based on, identity as package wire encodes it
	kindSetIdentity commandKind = 15
	// on
	kindSwitchAccess commandKind = 16
	// on
	kindSetStrict commandKind = 17
	// request, topic, remove, name, revision that it was based on, partitions, shared, policy, [share group, [filter]]
	kindSetSubscription commandKind = 18
	// request, action, now ms, id, owner, data, expires ms, deadline ms
	kindSetSession commandKind = 19
	// broker, now ms, default topic, [rule, ...]
	kindSetMQTTMapping commandKind = 20
	// move
	kindKeepBoth commandKind = 21
	// topic
	kindManageTopic commandKind = 22
	// as kindRegisterBroker up to the highest level, former directory id
	kindReplaceBroker commandKind = 23
	// request, version, id, number, site, generation, time, recovered, lost since, sealed for, forced, [broker, ...],
	// and optionally: retention paused, offset base
	kindBeginTimeline commandKind = 24
	// as kindBeginTimeline; only id and site count
	kindNameTimeline commandKind = 25
	// as kindBeginTimeline; only request, version and sealed for count
	kindSeal commandKind = 26
	// request, [lost broker, ...], generation, time ms, lost since ms, finish, [topic, partition, broker, empty, ...]
	kindRecover commandKind = 27
	// request, topic, partition, [broker, ...], may resize
	kindReassign commandKind = 28
	// topic, partition, epoch
	kindElectLeader commandKind = 29
	// request, topic, subscription, identity, its ID, adopted, now ms, revision that it was based on
	kindSetClaim commandKind = 30
	// name, now ms
	kindAnnounceGrowth commandKind = 31
	// no fields
	kindResumeRetention commandKind = 32

	lastKind = kindResumeRetention
)

// Both stop the replica: skipping a command that other brokers understand would make the states differ.
var (
	errNewerCommand = errors.New("the metadata log holds a command of a newer version: upgrade this broker")
	errOlderCommand = errors.New("the metadata log holds commands that this version does not read any more: start with an " +
		"empty data_dir, or with the version that wrote it")
)

// command is one decoded command; exactly one field is set, and perhaps avoid.
type command struct {
	// avoid lists the brokers that get new partitions only if there are too few others.
	avoid    []protocol.BrokerID
	create   *wire.CreateTopic
	remove   *removeTopic
	alter    *alterTopic
	producer *initProducer
	forget   *forgetProducer
	broker   *Broker
	state    *setState
	replace  *replaceBroker
	retire   *retireBroker
	begin    *beginMove
	step     *moveStep
	prefer   *preferLeader
	reassign *reassign
	elect    *electLeader
	raise    *raiseLevel
	identity *setIdentity
	access   *switchAccess
	strict   *setStrict
	manage   *protocol.TopicID

	subscription *setSubscription
	claim        *setClaim
	growth       *announceGrowth
	session      *setSession
	mapping      *setMQTTMapping
	timeline     *timelineCommand
	recovery     *recoveryCommand

	resumesRetention bool
}

type removeTopic struct {
	request uint64
	wire.DeleteTopic
}

type alterTopic struct {
	request uint64
	wire.AlterTopic
}

func (c *command) encode() []byte {
	e := newEncoder()
	switch {
	case c.create != nil:
		r := c.create
		e.head(kindCreateTopic, createFields+c.optionalFields())
		e.uint(r.RequestID)
		e.str(r.Name)
		e.uint(uint64(r.Partitions))
		e.uint(uint64(r.Replicas))
		e.config(r.Config)
		c.encodeOptional(e)
	case c.remove != nil:
		e.head(kindDeleteTopic, 3)
		e.uint(c.remove.request)
		e.str(c.remove.Name)
		e.uint(uint64(c.remove.ID))
	case c.alter != nil:
		r := c.alter
		e.head(kindAlterTopic, alterFields+c.optionalFields())
		e.uint(r.request)
		e.str(r.Name)
		e.optional(widen(r.Partitions))
		e.optional(r.RetentionMillis)
		e.optional(r.RetentionBytes)
		e.optional(r.SegmentBytes)
		e.optional(widen(r.Replicas))
		c.encodeOptional(e)
	case c.producer != nil:
		e.producerOpened(c.producer)
	case c.forget != nil:
		e.head(kindForgetProducer, 2)
		e.uint(c.forget.request)
		e.str(c.forget.name)
	case c.broker != nil:
		e.register(c.broker)
	case c.identity != nil || c.access != nil || c.strict != nil:
		e.accessCommand(c)
	case c.subscription != nil:
		e.setSubscription(c.subscription)
	case c.claim != nil:
		e.setClaim(c.claim)
	case c.growth != nil:
		e.announceGrowth(c.growth)
	case c.resumesRetention:
		e.head(kindResumeRetention, 0)
	case c.mapping != nil:
		e.setMQTTMapping(c.mapping)
	case c.session != nil:
		e.setSession(c.session)
	default:
		c.encodeMembership(e)
	}
	return e.buf.Bytes()
}

// Fields of the commands that place partitions, without the brokers to avoid.
const (
	createFields = 7
	alterFields  = 7
)

// optionalFields returns how many fields follow those.
func (c *command) optionalFields() int {
	switch {
	case c.create != nil && hasDefaults(c.create.Config):
		return 1 + compactionFields + c.kafkaFields() + queueRetentionFields + settingsFields + assignmentFields + defaultsFields
	case c.setsSettings():
		return 1 + compactionFields + c.kafkaFields() + queueRetentionFields + settingsFields + assignmentFields
	case c.setsQueueRetention():
		return 1 + compactionFields + c.kafkaFields() + queueRetentionFields
	case c.setsKafka():
		return 1 + compactionFields + c.kafkaFields()
	case c.setsCompaction():
		return 1 + compactionFields
	}
	return min(len(c.avoid), 1)
}

func (c *command) encodeOptional(e *encoder) {
	if c.optionalFields() > 0 {
		e.brokers(c.avoid)
	}
	switch {
	case c.optionalFields() <= 1:
	case c.create != nil:
		e.compaction(c.create.Config)
	default:
		e.optional(c.alter.CompactionLagMillis)
		e.optional(c.alter.TombstoneMillis)
	}
	switch {
	case c.optionalFields() <= 1+compactionFields:
	case c.create != nil:
		e.kafkaConfig(c.create.Config)
	default:
		e.kafkaAlter(&c.alter.AlterTopic)
	}
	switch {
	case c.setsSettings():
		c.encodeSettings(e)
	case c.setsQueueRetention():
		e.bool(c.create != nil || *c.alter.QueueRetention)
	}
}

func (e *encoder) brokers(all []protocol.BrokerID) {
	e.array(len(all))
	for _, b := range all {
		e.uint(uint64(b))
	}
}

// encodeMembership writes the commands on brokers and replicas.
func (c *command) encodeMembership(e *encoder) {
	switch {
	case c.state != nil:
		e.head(kindSetBrokerState, 4)
		e.uint(c.state.request)
		e.uint(uint64(c.state.broker))
		e.uint(uint64(c.state.from))
		e.uint(uint64(c.state.to))
	case c.timeline != nil:
		e.timelineCommand(c.timeline)
	case c.recovery != nil:
		e.recovery(c.recovery)
	case c.manage != nil:
		e.head(kindManageTopic, 1)
		e.uint(uint64(*c.manage))
	case c.replace != nil:
		e.replaceBroker(c.replace)
	case c.retire != nil:
		e.head(kindRetireBroker, 1)
		e.uint(uint64(c.retire.broker))
	case c.begin != nil:
		r := c.begin
		manual := r.Pinned > 0 || len(r.Target) > 0
		if manual {
			e.head(kindBeginMove, 8)
		} else {
			e.head(kindBeginMove, 6)
		}
		e.uint(r.request)
		e.place(r.TP)
		e.uint(uint64(r.Add))
		e.uint(uint64(r.Remove))
		e.brokers(r.Brokers)
		if manual {
			e.uint(uint64(r.Pinned))
			e.brokers(r.Target)
		}
	case c.reassign != nil:
		e.head(kindReassign, 5)
		e.uint(c.reassign.request)
		e.place(c.reassign.tp)
		e.brokers(c.reassign.target)
		e.bool(c.reassign.mayResize)
	case c.elect != nil:
		e.head(kindElectLeader, 3)
		e.place(c.elect.tp)
		e.uint(uint64(c.elect.epoch))
	case c.step != nil:
		e.head(c.step.kind, 1)
		e.uint(c.step.id)
	case c.prefer != nil:
		e.head(kindPreferLeader, 4)
		e.uint(c.prefer.request)
		e.place(c.prefer.tp)
		e.uint(uint64(c.prefer.broker))
	case c.raise != nil:
		e.raise(c.raise)
	}
}

func (e *encoder) head(k commandKind, fields int) {
	e.array(2 + fields)
	e.uint(commandVersion)
	e.uint(uint64(k))
}

func (e *encoder) config(c wire.TopicConfig) {
	e.uint(c.RetentionMillis)
	e.uint(c.RetentionBytes)
	e.uint(c.SegmentBytes)
}

func (e *encoder) place(tp protocol.TopicPartition) {
	e.uint(uint64(tp.Topic))
	e.uint(uint64(tp.Partition))
}

// brokerFields counts the fields that describe a broker, and registerFields adds its levels. Snapshots also have the
// fields that the cluster assigns.
const (
	brokerFields   = 7
	registerFields = brokerFields + 2
)

// Fields of kindInitProducer, without the times, with them, and while access control is on.
const (
	producerOpenFields  = 2
	producerDatedFields = producerOpenFields + 2
	producerOwnedFields = producerDatedFields + 1
)

// producerOpened leaves out the last fields if they are zero.
func (e *encoder) producerOpened(r *initProducer) {
	fields := producerOpenFields
	switch {
	case r.owner != "":
		fields = producerOwnedFields
	case r.now != 0:
		fields = producerDatedFields
	}
	e.head(kindInitProducer, fields)
	e.uint(r.nonce)
	e.str(r.name)
	if fields >= producerDatedFields {
		e.uint(uint64(r.now))
		e.uint(uint64(r.forget))
	}
	if fields >= producerOwnedFields {
		e.str(r.owner)
	}
}

// register omits Levels if they are zero, which is the format of releases without levels.
func (e *encoder) register(b *Broker) {
	fields := brokerFields
	switch {
	case b.Listeners != "":
		fields = registerFields + 2
	case b.Kafka != "":
		fields = registerFields + 1
	case b.Levels != (protocol.Levels{}):
		fields = registerFields
	}
	e.head(kindRegisterBroker, fields)
	e.broker(b)
	if fields >= registerFields {
		e.levels(b.Levels)
	}
	if fields > registerFields {
		e.str(b.Kafka)
	}
	if fields > registerFields+1 {
		e.str(string(b.Listeners))
	}
}

func (e *encoder) broker(b *Broker) {
	e.uint(uint64(b.ID))
	e.str(b.Listen)
	e.str(b.Admin)
	e.str(b.RaftAddr)
	e.bytes(b.DirID[:])
	e.str(b.Zone)
	e.bool(b.Founder)
}

func widen(v *uint32) *uint64 {
	if v == nil {
		return nil
	}
	w := uint64(*v)
	return &w
}

// decodeCommand reads one command. errNewerCommand and errOlderCommand mean that this version must not go on; any other
// error means that the bytes are not a command.
func decodeCommand(b []byte) (*command, error) {
	if len(b) > maxCommandBytes {
		return nil, fmt.Errorf("decode metadata command: %d bytes, at most %d are allowed", len(b), maxCommandBytes)
	}
	d := newDecoder(bytes.NewReader(b))
	extra := d.fields(2)
	version, kind := d.uint(), d.uint()
	if d.err != nil {
		return nil, fmt.Errorf("decode metadata command: %w", d.err)
	}
	if version > commandVersion || kind > uint64(lastKind) {
		return nil, fmt.Errorf("decode metadata command version %d kind %d: %w", version, kind, errNewerCommand)
	}
	if version < commandVersion {
		return nil, fmt.Errorf("decode metadata command version %d kind %d: %w", version, kind, errOlderCommand)
	}
	c := &command{}
	want := c.decodeFields(d, commandKind(kind), extra)
	if d.err == nil && extra < want {
		d.fail("%d fields where %d are needed", extra, want)
	}
	d.rest(extra - want)
	if d.err != nil {
		return nil, fmt.Errorf("decode metadata command kind %d: %w", kind, d.err)
	}
	return c, nil
}

// decodeFields reads the fields of one kind, of which there are n, and returns how many it read or needs.
func (c *command) decodeFields(d *decoder, kind commandKind, n int) int {
	const name = protocol.MaxNameBytes
	switch kind {
	case kindCreateTopic:
		c.create = &wire.CreateTopic{
			RequestID: d.uint(), Name: d.str(name),
			Partitions: uint32(d.uintMax(protocol.MaxPartitions)),
			Replicas:   uint32(d.uintMax(protocol.MaxReplicas)),
			Config:     d.config(),
		}
		return c.decodeOptional(d, createFields, n)
	case kindDeleteTopic:
		c.remove = &removeTopic{request: d.uint()}
		c.remove.Name, c.remove.ID = d.str(name), protocol.TopicID(d.uint())
		return 3
	case kindAlterTopic:
		c.alter = &alterTopic{request: d.uint()}
		c.alter.Name = d.str(name)
		c.alter.Partitions = d.narrow(protocol.MaxPartitions)
		c.alter.RetentionMillis, c.alter.RetentionBytes = d.optional(), d.optional()
		c.alter.SegmentBytes, c.alter.Replicas = d.optional(), d.narrow(protocol.MaxReplicas)
		return c.decodeOptional(d, alterFields, n)
	case kindInitProducer:
		c.producer = &initProducer{nonce: d.uint(), name: d.str(name)}
		if n < producerDatedFields {
			return producerOpenFields
		}
		c.producer.now, c.producer.forget = d.time(), d.time()
		if n < producerOwnedFields {
			return producerDatedFields
		}
		c.producer.owner = d.str(name)
		return producerOwnedFields
	case kindBeginTimeline, kindNameTimeline, kindSeal:
		c.timeline = d.timelineCommand(kind)
		if n < timelineCommandFields+restoredFields {
			return timelineCommandFields
		}
		d.restored(&c.timeline.Timeline)
		return timelineCommandFields + restoredFields
	case kindRecover:
		c.recovery = d.recovery()
		return recoveryFields
	case kindRegisterBroker:
		b := d.broker()
		c.broker = &b
		if n < registerFields {
			return brokerFields
		}
		b.Levels = d.levels()
		if n == registerFields {
			return registerFields
		}
		b.Kafka = d.str(MaxAddressBytes)
		if n == registerFields+1 {
			return n
		}
		b.Listeners = wire.Listeners(d.str(MaxListenersBytes))
		return registerFields + 2
	}
	return c.decodeMembership(d, kind, n)
}

// decodeOptional reads what encodeOptional wrote, given the numbers of fields before it and in all. It returns how many
// fields have been read in all.
func (c *command) decodeOptional(d *decoder, before, n int) int {
	if n <= before {
		return before
	}
	c.avoid = d.brokers()
	switch {
	case n < before+1+compactionFields:
		return before + 1
	case c.create != nil:
		d.compaction(&c.create.Config)
	default:
		c.alter.CompactionLagMillis, c.alter.TombstoneMillis = d.optional(), d.optional()
	}
	read := before + 1 + compactionFields
	switch {
	case n < read+c.kafkaFields():
		return read
	case c.create != nil:
		d.kafkaConfig(&c.create.Config)
	default:
		d.kafkaAlter(&c.alter.AlterTopic)
	}
	read += c.kafkaFields()
	switch {
	case n < read+queueRetentionFields:
		return read
	case n >= read+queueRetentionFields+settingsFields+assignmentFields:
		c.decodeSettings(d)
		read += queueRetentionFields + settingsFields + assignmentFields
		if c.create != nil && n >= read+defaultsFields {
			d.defaults(&c.create.Config)
			read += defaultsFields
		}
		return read
	case c.create != nil:
		c.create.Config.QueueRetention = d.bool()
	default:
		c.alter.QueueRetention = new(d.bool())
	}
	return read + queueRetentionFields
}

func (d *decoder) brokers() (all []protocol.BrokerID) {
	for range d.array(MaxBrokers) {
		all = append(all, protocol.BrokerID(d.uint()))
	}
	return all
}

// decodeMembership reads the commands on brokers and replicas.
func (c *command) decodeMembership(d *decoder, kind commandKind, n int) int {
	switch kind {
	case kindSetBrokerState:
		c.state = &setState{request: d.uint(), broker: protocol.BrokerID(d.uint()), from: d.brokerState(), to: d.brokerState()}
		return 4
	case kindReplaceBroker:
		c.replace = d.replaceBroker()
		return replaceFields
	case kindRetireBroker:
		c.retire = &retireBroker{broker: protocol.BrokerID(d.uint())}
		return 1
	case kindManageTopic:
		c.manage = new(protocol.TopicID(d.uint()))
		return 1
	case kindFinishMove, kindUndoMove, kindUndoneMove, kindKeepBoth:
		c.step = &moveStep{kind: kind, id: d.uint()}
		return 1
	case kindPreferLeader:
		c.prefer = &preferLeader{request: d.uint(), tp: d.place(), broker: protocol.BrokerID(d.uint())}
		return 4
	case kindRaiseLevel:
		c.raise = d.raise()
		if n > levelFields {
			c.raise.strict = d.bool()
			return levelFields + 1
		}
		return levelFields
	case kindForgetProducer:
		c.forget = &forgetProducer{request: d.uint(), name: d.str(maxProducerKeyBytes)}
		return 2
	case kindSetIdentity:
		c.identity = &setIdentity{request: d.uint(), name: d.str(protocol.MaxNameBytes), revision: d.uint(), encoded: d.blob(maxIdentityBytes)}
		return identityFields
	case kindSwitchAccess:
		c.access = &switchAccess{on: d.bool()}
		if n > switchFields {
			c.access.founding = d.bool()
			return switchFields + 1
		}
		return switchFields
	case kindSetSubscription:
		c.subscription = d.setSubscription(n - setSubscriptionFields)
		return max(n, setSubscriptionFields)
	case kindSetClaim:
		c.claim = d.setClaim()
		return 1 + claimFields
	case kindAnnounceGrowth:
		c.growth = &announceGrowth{d.str(protocol.MaxNameBytes), d.time()}
		return growthFields
	case kindResumeRetention:
		c.resumesRetention = true
		return 0
	case kindSetMQTTMapping:
		c.mapping = d.setMQTTMapping()
		return setMQTTMappingFields
	case kindSetSession:
		c.session = d.setSession()
		return setSessionFields
	case kindSetStrict:
		c.strict = &setStrict{on: d.bool()}
		return 1
	}
	return c.decodePlacement(d, kind, n)
}

// decodePlacement reads the commands that move replicas and leaders.
func (c *command) decodePlacement(d *decoder, kind commandKind, n int) int {
	switch kind {
	case kindBeginMove:
		c.begin = &beginMove{request: d.uint()}
		c.begin.TP, c.begin.Add, c.begin.Remove = d.place(), protocol.BrokerID(d.uint()), protocol.BrokerID(d.uint())
		c.begin.Brokers = d.brokers()
		if n < 8 {
			return 6
		}
		c.begin.Pinned, c.begin.Target = int(d.uintMax(protocol.MaxReplicas)), d.brokers()
		return 8
	case kindReassign:
		c.reassign = &reassign{d.uint(), d.place(), d.brokers(), d.bool()}
		return 5
	case kindElectLeader:
		c.elect = &electLeader{d.place(), protocol.Epoch(d.uint())}
		return 3
	}
	d.fail("kind is not known")
	return 0
}

func (d *decoder) config() wire.TopicConfig {
	return wire.TopicConfig{RetentionMillis: d.uint(), RetentionBytes: d.uint(), SegmentBytes: d.uint()}
}

func (d *decoder) place() protocol.TopicPartition {
	return protocol.TopicPartition{
		Topic: protocol.TopicID(d.uint()), Partition: protocol.Partition(d.uintMax(protocol.MaxPartitions)),
	}
}

func (d *decoder) time() int64 { return int64(d.uintMax(math.MaxInt64)) }

func (d *decoder) brokerState() BrokerState { return BrokerState(d.uintMax(1<<8 - 1)) }

// narrow reads nil or a number of at most max, which fits into 32 bits.
func (d *decoder) narrow(max uint64) *uint32 {
	v := d.optional()
	if v == nil {
		return nil
	}
	if *v > max {
		d.fail("number %d is above %d", *v, max)
		return nil
	}
	n := uint32(*v)
	return &n
}

func (d *decoder) broker() Broker {
	b := Broker{ID: protocol.BrokerID(d.uint())}
	b.Listen, b.Admin, b.RaftAddr = d.str(MaxAddressBytes), d.str(MaxAddressBytes), d.str(MaxAddressBytes)
	dir := d.blob(len(b.DirID))
	if d.err == nil && len(dir) != len(b.DirID) {
		d.fail("directory id of %d bytes", len(dir))
	}
	copy(b.DirID[:], dir)
	b.Zone, b.Founder = d.str(MaxZoneBytes), d.bool()
	return b
}
