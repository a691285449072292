package meta

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// sumReader computes the checksum of what is read through it. It does not read ahead, so the sum covers exactly what
// was decoded.
type sumReader struct {
	r   *bufio.Reader
	sum uint32
	one [1]byte
}

func (s *sumReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	s.sum = crc32.Update(s.sum, castagnoli, p[:n])
	return n, err
}

func (s *sumReader) ReadByte() (byte, error) {
	b, err := s.r.ReadByte()
	if err == nil {
		s.one[0] = b
		s.sum = crc32.Update(s.sum, castagnoli, s.one[:])
	}
	return b, err
}

// UnreadByte makes the decoder use this reader without a buffer of its own; it only peeks at optional fields, which
// a snapshot does not have.
func (s *sumReader) UnreadByte() error { return errors.New("meta: snapshot: unread") }

func loadSnapshot(r io.Reader, stop <-chan struct{}) (*state, error) {
	in := &sumReader{r: bufio.NewReaderSize(r, snapshotPiece)}
	var head [snapshotHeader]byte
	if _, err := io.ReadFull(in, head[:]); err != nil {
		return nil, fmt.Errorf("read metadata snapshot: %w", err)
	}
	if string(head[:len(snapshotMagic)]) != snapshotMagic {
		return nil, fmt.Errorf("read metadata snapshot: it begins with %q: not a metadata snapshot", head[:])
	}
	version := head[len(snapshotMagic)]
	if version < oldestSnapshot || version > snapshotOwners {
		return nil, fmt.Errorf("read metadata snapshot: version %d, this broker reads %d to %d: start the broker version that "+
			"wrote it, or begin with an empty data_dir", version, oldestSnapshot, snapshotOwners)
	}
	d := &snapshotReader{decoder: newDecoder(in), version: version, stop: stop}
	s := d.state()
	if errors.Is(d.err, statemachine.ErrSnapshotStopped) {
		return nil, statemachine.ErrSnapshotStopped
	}
	if d.err != nil {
		return nil, fmt.Errorf("read metadata snapshot: %w", d.err)
	}
	want := in.sum
	var sum [4]byte
	if _, err := io.ReadFull(in, sum[:]); err != nil {
		return nil, fmt.Errorf("read metadata snapshot: checksum: %w", err)
	}
	if got := uint32(sum[0])<<24 | uint32(sum[1])<<16 | uint32(sum[2])<<8 | uint32(sum[3]); got != want {
		return nil, fmt.Errorf("read metadata snapshot: checksum %08x, its content has %08x", got, want)
	}
	return s, nil
}

type snapshotReader struct {
	lastTopic protocol.TopicID
	*decoder
	version byte
	stop    <-chan struct{}
}

// list reads an array of at most max elements with one call of each.
func (d *snapshotReader) list(max int, each func()) {
	for n := d.array(max); n > 0 && d.err == nil; n-- {
		if wait.IsClosed(d.stop) {
			d.err = statemachine.ErrSnapshotStopped
			return
		}
		each()
	}
}

func (d *snapshotReader) state() *state {
	s := newState()
	im := newImage()
	if d.version >= snapshotSettings {
		d.contents(s, im)
	} else {
		d.legacyContents(s, im)
	}
	if d.err != nil {
		return nil
	}
	slices.SortFunc(im.moves, func(a, b Moving) int { return cmp.Compare(a.ID, b.ID) })
	if err := im.check(); err != nil {
		d.keep(err)
		return nil
	}
	s.image = im
	s.loads = loadsOf(im)
	return s
}

// contents reads what snapshotWriter.state has written.
func (d *snapshotReader) contents(s *state, im *Image) {
	d.header(s, im)
	d.placements(im)
	d.list(MaxNamedProducers, func() { d.addProducer(s) })
	d.list(rememberedRequests, func() { d.addAnswer(s) })
	im.Access = d.identities()
	d.list(MaxSubscriptions, func() { d.addSubscription(im) })
	s.sessions = d.sessions()
	d.elastic(im)
	im.MQTTMappings = d.mqttMappings()
	im.Timeline = d.timeline()
	if d.version >= snapshotOwners {
		d.list(MaxSubscriptions, func() { d.addClaim(im) })
		d.restored(&im.Timeline)
	}
}

func (d *snapshotReader) header(s *state, im *Image) {
	extra := d.fields(counterFields)
	d.counters(s, im)
	im.Level = d.level()
	d.rest(extra)
	d.list(MaxBrokers, func() { d.addBroker(im) })
}

func (d *snapshotReader) counters(s *state, im *Image) {
	im.Version, im.NextTopic = d.uint(), protocol.TopicID(d.uint())
	im.NextShard, s.nextProducer = d.uint(), d.uint()
	im.NextReplica, im.NextMove = d.uint(), d.uint()
}

func (d *snapshotReader) placements(im *Image) {
	d.list(MaxRetired, func() { im.retired = append(im.retired, protocol.BrokerID(d.uint())) })
	im.Meta = d.placement(Metadata, im, MaxBrokers)
	d.list(MaxTopics, func() { d.addTopic(im) })
}

func (d *snapshotReader) member() Broker {
	b := d.broker()
	b.State, b.MetaRemoved = d.brokerState(), d.bool()
	return b
}

func (d *snapshotReader) addBroker(im *Image) {
	extra := d.fields(memberFields)
	b := d.member()
	b.Levels = d.levels()
	if extra > 0 {
		b.Kafka = d.str(MaxAddressBytes)
		extra--
	}
	if extra > 0 {
		b.Listeners = wire.Listeners(d.str(MaxListenersBytes))
		extra--
	}
	d.rest(extra)
	im.brokers = append(im.brokers, b)
}

// placement reads where tp is placed, on at most most brokers, and notes its move in the image.
func (d *snapshotReader) placement(tp protocol.TopicPartition, im *Image, most int) Partition {
	extra := d.fields(placementFields)
	p := Partition{Shard: d.uint()}
	for range d.array(2*most) / 2 {
		p.Replicas = append(p.Replicas, d.replica())
	}
	for range d.array(protocol.MaxReplicas) {
		p.Founders = append(p.Founders, protocol.BrokerID(d.uint()))
	}
	if n := d.array(maxFields); n >= moveFields {
		p.Move = &Move{ID: d.uint(), Add: d.replica(), Remove: d.replica(), Undo: d.bool()}
		d.rest(n - moveFields)
		im.moves = append(im.moves, Moving{TP: tp, Shard: p.Shard, Move: *p.Move})
	} else {
		d.rest(n)
	}
	if extra >= manualFields && tp != Metadata {
		d.manual(&p)
		extra -= manualFields
	}
	d.rest(extra)
	return p
}

func (d *snapshotReader) replica() Replica {
	return Replica{Broker: protocol.BrokerID(d.uint()), ReplicaID: d.uint()}
}

const configFields = 3

func (d *snapshotReader) addTopic(im *Image) {
	t := &Topic{}
	extra := d.fields(topicFields)
	t.ID, t.Name, t.CreateRequestID = protocol.TopicID(d.uint()), d.str(protocol.MaxNameBytes), d.uint()
	t.Replicas = int(d.uintMax(protocol.MaxReplicas))
	more := d.fields(configFields)
	t.Config = d.config()
	if more >= compactionFields {
		d.compaction(&t.Config)
		more -= compactionFields
	}
	if more >= kafkaConfigFields {
		d.kafkaConfig(&t.Config)
		more -= kafkaConfigFields
		if more >= queueRetentionFields {
			t.Config.QueueRetention = d.bool()
			more -= queueRetentionFields
		}
		if more >= settingsFields {
			d.settings(&t.Config)
			more -= settingsFields
		}
		if d.version >= snapshotOwners && more >= defaultsFields {
			d.defaults(&t.Config)
			more -= defaultsFields
		}
	}
	d.rest(more)
	d.list(protocol.MaxPartitions, func() {
		tp := protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(len(t.Partitions))}
		t.Partitions = append(t.Partitions, d.placement(tp, im, protocol.MaxReplicas))
	})
	if d.version >= snapshotOwners && extra >= growthFields {
		t.Growth = d.growth()
		extra -= growthFields
		if extra >= deadLettersFields {
			t.DeadLettersOf = protocol.TopicID(d.uint())
			extra -= deadLettersFields
		}
	}
	d.rest(extra)
	t.Partitions = slices.Clip(t.Partitions)
	if _, taken := im.TopicNamed(t.Name); taken || im.byID.Len() > 0 && t.ID <= d.lastTopic {
		d.fail("topic %d (%q) is out of order or not unique", t.ID, t.Name)
		return
	}
	d.lastTopic = t.ID
	im.putTopic(t)
}

func (d *snapshotReader) addProducer(s *state) {
	extra := d.fields(producerFields)
	key, p := d.producerEpoch()
	p.opened, p.owner = d.time(), d.str(protocol.MaxNameBytes)
	d.list(maxAdopters, func() { p.adopters = append(p.adopters, d.str(protocol.MaxNameBytes)) })
	d.rest(extra)
	s.addProducer(key, p)
}

func (d *snapshotReader) producerEpoch() (key string, p *producer) {
	key = d.str(maxProducerKeyBytes)
	p = &producer{id: protocol.ProducerID(d.uint()), epoch: protocol.ProducerEpoch(d.uintMax(1<<32 - 1))}
	for i := range p.nonces {
		p.nonces[i] = d.uint()
	}
	return key, p
}

func (d *snapshotReader) addAnswer(s *state) {
	extra := d.fields(answerFields)
	a := cachedResult{request: d.uint(), kind: commandKind(d.uintMax(255)), name: d.str(maxProducerKeyBytes)}
	a.result = result{code: protocol.Code(d.uintMax(1<<16 - 1)), message: d.str(maxMessageBytes)}
	a.result.version, a.result.a, a.result.b = d.uint(), d.uint(), d.uint()
	d.rest(extra)
	if _, twice := s.answers.get(a.request); twice {
		d.fail("answer to request %d twice", a.request)
		return
	}
	s.answers.put(a)
}
