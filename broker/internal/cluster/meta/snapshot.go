package meta

import (
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"

	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// The cluster's level determines the version of a snapshot (versionAt). A broker refuses a version that it does not
// know, rather than losing what it cannot read. A released version is frozen: nothing is added to it, not even at the
// end.
//
// A snapshot is the text "TLMETA", one byte of version, msgpack values, and the CRC32C of everything before it as a
// big-endian u32. Equal states give equal bytes. The values are, in this order:
//   - [version, next topic, next shard, next producer, next replica, next move, level];
//   - the brokers by ID, the retired IDs, and the metadata's placement;
//   - the topics by ID, the producers by name, and the remembered answers, oldest first;
//   - the identities, the subscriptions and the console sessions;
//   - the metadata's replica IDs, the brokers' first shards, the managed topics, MQTT's mappings and the timeline.
const (
	snapshotMagic = "TLMETA"
	// snapshotSettings is written at LevelSafeguards. The earlier versions are in legacy.go.
	snapshotSettings = 7
	// snapshotOwners is written from LevelRelease05 on. It ends with the owners of subscriptions, and two more
	// fields of the timeline.
	snapshotOwners = 8

	snapshotHeader = len(snapshotMagic) + 1
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// snapshotWriter buffers an encoder's output, writes it in pieces and computes its checksum.
type snapshotWriter struct {
	*encoder
	version byte
	to      io.Writer
	sum     uint32
	err     error
	stop    <-chan struct{}
}

const snapshotPiece = 64 << 10

// piece writes the buffered output if there is enough of it, or if all is set. It reports whether to continue.
func (w *snapshotWriter) piece(all bool) bool {
	if w.err != nil || !all && w.buf.Len() < snapshotPiece {
		return w.err == nil
	}
	if wait.IsClosed(w.stop) {
		w.err = statemachine.ErrSnapshotStopped
		return false
	}
	w.sum = crc32.Update(w.sum, castagnoli, w.buf.Bytes())
	if _, err := w.to.Write(w.buf.Bytes()); err != nil {
		w.err = unsaved(err)
	}
	w.buf.Reset()
	return w.err == nil
}

func saveSnapshot(to io.Writer, s *state, stop <-chan struct{}) error {
	w := &snapshotWriter{encoder: newEncoder(), version: versionAt(s.image.Level), to: to, stop: stop}
	w.buf.WriteString(snapshotMagic)
	w.buf.WriteByte(w.version)
	if w.version >= snapshotSettings {
		w.state(s)
	} else {
		w.legacyState(s)
	}
	if !w.piece(true) {
		return w.err
	}
	sum := w.sum
	if _, err := to.Write([]byte{byte(sum >> 24), byte(sum >> 16), byte(sum >> 8), byte(sum)}); err != nil {
		return unsaved(err)
	}
	return nil
}

// unsaved returns the error for a snapshot that cannot be written. It wraps ErrSnapshotAborted, because any other error
// would end the process, although the Raft log still holds everything. Dragonboat cannot unwrap more than one error.
func unsaved(err error) error {
	//nolint:errorlint // only one can be wrapped
	return fmt.Errorf("write metadata snapshot: %v: %w", err, statemachine.ErrSnapshotAborted)
}

// The numbers of fields of the counters and of a broker, without the broker's optional ones.
const (
	counterFields = 7
	memberFields  = brokerFields + 4
)

// versionAt is the version of snapshots at a level of the cluster.
func versionAt(level protocol.Level) byte {
	switch {
	case level >= LevelRelease05:
		return snapshotOwners
	case level >= LevelSafeguards:
		return snapshotSettings
	}
	return legacyVersionAt(level)
}

func (w *snapshotWriter) state(s *state) {
	im := s.image
	w.header(s)
	w.placements(im)
	w.producers(s, w.producer)
	w.answers(s)
	w.identities(im.Access)
	w.subscriptions(im)
	w.sessions(s.sessions)
	w.elastic(im)
	w.mqttMappings(im.MQTTMappings)
	w.timeline(&im.Timeline)
	if w.version >= snapshotOwners {
		w.claims(im)
		w.restored(&im.Timeline)
	}
}

// header writes the counters, the level and the brokers.
func (w *snapshotWriter) header(s *state) {
	im := s.image
	w.array(counterFields)
	w.counters(s)
	w.uint(uint64(im.Level))
	w.array(len(im.brokers))
	for i := range im.brokers {
		b := &im.brokers[i]
		optional := []string{b.Kafka, string(b.Listeners)}
		for len(optional) > 0 && optional[len(optional)-1] == "" {
			optional = optional[:len(optional)-1]
		}
		w.array(memberFields + len(optional))
		w.member(b)
		w.levels(b.Levels)
		for _, text := range optional {
			w.str(text)
		}
	}
}

func (w *snapshotWriter) counters(s *state) {
	im := s.image
	w.uint(im.Version)
	w.uint(uint64(im.NextTopic))
	w.uint(im.NextShard)
	w.uint(s.nextProducer)
	w.uint(im.NextReplica)
	w.uint(im.NextMove)
}

func (w *snapshotWriter) member(b *Broker) {
	w.broker(b)
	w.uint(uint64(b.State))
	w.bool(b.MetaRemoved)
}

// placements writes the retired IDs, the metadata's placement and the topics.
func (w *snapshotWriter) placements(im *Image) {
	w.array(len(im.retired))
	for _, id := range im.retired {
		w.uint(uint64(id))
	}
	w.placement(&im.Meta)
	w.array(im.byID.Len())
	for t := range im.byID.Values() {
		w.topic(t)
		w.piece(false)
	}
}

const topicFields = 6

func (e *encoder) topic(t *Topic) {
	var extra int
	if t.DeadLettersOf != 0 {
		extra = growthFields + deadLettersFields
	} else if t.Growth.UntilMillis != 0 {
		extra = growthFields
	}
	e.array(topicFields + extra)
	e.uint(uint64(t.ID))
	e.str(t.Name)
	e.uint(t.CreateRequestID)
	e.uint(uint64(t.Replicas))
	switch {
	case hasSettings(t.Config):
		fields := configFields + compactionFields + kafkaConfigFields + queueRetentionFields + settingsFields
		if hasDefaults(t.Config) {
			fields += defaultsFields
		}
		e.array(fields)
		e.config(t.Config)
		e.compaction(t.Config)
		e.kafkaConfig(t.Config)
		e.bool(t.Config.QueueRetention)
		e.settings(t.Config)
		if hasDefaults(t.Config) {
			e.defaults(t.Config)
		}
	case t.Config.QueueRetention:
		e.array(configFields + compactionFields + kafkaConfigFields + queueRetentionFields)
		e.config(t.Config)
		e.compaction(t.Config)
		e.kafkaConfig(t.Config)
		e.bool(true)
	case hasKafkaSettings(t.Config):
		e.array(configFields + compactionFields + kafkaConfigFields)
		e.config(t.Config)
		e.compaction(t.Config)
		e.kafkaConfig(t.Config)
	case t.Config.Compacted:
		e.array(configFields + compactionFields)
		e.config(t.Config)
		e.compaction(t.Config)
	default:
		e.array(configFields)
		e.config(t.Config)
	}
	e.array(len(t.Partitions))
	for i := range t.Partitions {
		e.placement(&t.Partitions[i])
	}
	if extra > 0 {
		e.growth(t.Growth)
	}
	if extra > growthFields {
		e.uint(uint64(t.DeadLettersOf))
	}
}

const (
	placementFields = 4
	moveFields      = 6
)

// placement writes [shard, [broker, replica, ...], [founder, ...], move], where a move is [] for none or
// [id, broker and replica to add, broker and replica to remove, undo].
func (e *encoder) placement(p *Partition) {
	if p.Manual() || p.YieldEpoch > 0 {
		e.array(placementFields + manualFields)
		defer e.manual(p)
	} else {
		e.array(placementFields)
	}
	e.uint(p.Shard)
	e.array(2 * len(p.Replicas))
	for _, r := range p.Replicas {
		e.replica(r)
	}
	e.array(len(p.Founders))
	for _, b := range p.Founders {
		e.uint(uint64(b))
	}
	if p.Move == nil {
		e.array(0)
		return
	}
	e.array(moveFields)
	e.uint(p.Move.ID)
	e.replica(p.Move.Add)
	e.replica(p.Move.Remove)
	e.bool(p.Move.Undo)
}

func (e *encoder) replica(r Replica) {
	e.uint(uint64(r.Broker))
	e.uint(r.ReplicaID)
}

const producerFields = 6 + rememberedNonces

func (w *snapshotWriter) producers(s *state, write func(key string, p *producer)) {
	w.array(len(s.producers))
	for _, key := range slices.Sorted(maps.Keys(s.producers)) {
		write(key, s.producers[key])
		w.piece(false)
	}
}

func (w *snapshotWriter) producer(key string, p *producer) {
	w.array(producerFields)
	w.producerEpoch(key, p)
	w.uint(uint64(p.opened))
	w.str(p.owner)
	w.array(len(p.adopters))
	for _, account := range p.adopters {
		w.str(account)
	}
}

// producerEpoch writes a producer's key, its ID, its epoch and the nonces of its last openings.
func (w *snapshotWriter) producerEpoch(key string, p *producer) {
	w.str(key)
	w.uint(uint64(p.id))
	w.uint(uint64(p.epoch))
	for _, n := range p.nonces {
		w.uint(n)
	}
}

func (w *snapshotWriter) answers(s *state) {
	w.array(len(s.answers.ring))
	s.answers.each(func(a *cachedResult) {
		w.answer(a)
		w.piece(false)
	})
}

const answerFields = 8

func (e *encoder) answer(a *cachedResult) {
	e.array(answerFields)
	e.uint(a.request)
	e.uint(uint64(a.kind))
	e.str(a.name)
	e.uint(uint64(a.result.code))
	e.str(a.result.message)
	e.uint(a.result.version)
	e.uint(a.result.a)
	e.uint(a.result.b)
}
