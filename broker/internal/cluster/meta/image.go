package meta

import (
	"cmp"
	"encoding/hex"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/internal/sortedmap"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// DirID is the random identity of a data directory. The zero value means that none is known.
type DirID [16]byte

// String returns the ID in hexadecimal.
func (d DirID) String() string { return hex.EncodeToString(d[:]) }

// BrokerState says what may be placed on a broker.
type BrokerState = protocol.BrokerState

// The states of a broker.
const (
	Active  = protocol.BrokerActive
	Drained = protocol.BrokerDrained
	Leaving = protocol.BrokerLeaving
)

// Broker is one registered broker. The broker supplies all fields except State, MetaRemoved, MetaReplica and
// FirstShard, which the cluster assigns.
type Broker struct {
	ID       protocol.BrokerID
	Listen   string // host:port of the QUIC listener
	Admin    string // host:port of the admin HTTP listener
	RaftAddr string // host:port of the Raft listener
	Kafka    string // host:port of the Kafka listener; empty if it has none
	DirID    DirID
	Zone     string          // what fails together, at most MaxZoneBytes; empty is a zone like any other
	Levels   protocol.Levels // that it understands
	Founder  bool            // voted in the metadata shard from its founding; what it registers with first counts

	Listeners wire.Listeners // at most MaxListenersBytes

	State BrokerState
	// MetaRemoved says that its replica of the metadata was removed permanently, so the broker can only be retired.
	MetaRemoved bool
	// MetaReplica is the ID of its replica of the metadata, or 0 if that is still the first one; see Broker.Replica.
	MetaReplica uint64
	// FirstShard is Image.NextShard at the moment when its data directory replaced another one, and 0 if it replaced
	// none.
	FirstShard uint64
}

// Topic is one topic. It is immutable: a changed topic is another Topic with the same ID.
type Topic struct {
	ID              protocol.TopicID
	Name            string
	Config          wire.TopicConfig
	Replicas        int         // wanted for each partition; what a partition has follows by moves
	Partitions      []Partition // Partitions[i] is partition i
	CreateRequestID uint64
	// Managed says that the brokers have created the topic, so Replicas follows the size of the cluster; see
	// managed_topics.go.
	Managed bool
	Growth  wire.Growth // from LevelRelease05 on
	// DeadLettersOf is the topic for which the brokers have created this one as the default dead-letter topic, or 0.
	DeadLettersOf protocol.TopicID

	info wire.TopicInfo // the same in the types of the protocol; see fillInfo
}

// Image is the whole metadata at one version. The zero Image is an empty cluster.
//
// A published image is immutable (Inv4), so every request can read it without a lock and sees one consistent version. A
// change builds a new image that shares all unchanged topics, which also lets [Image.Changes] find the differences by
// comparing pointers.
type Image struct {
	Version    uint64
	NextShard  uint64           // every shard below it was assigned at some time
	NextTopic  protocol.TopicID // every topic below it existed at some time
	Partitions int              // of all topics
	Level      protocol.Level   // what brokers may write and send; it only grows

	NextReplica uint64    // every replica ID from FirstReplica to below it was assigned at some time
	NextMove    uint64    // every move from 1 to below it was begun at some time
	Meta        Partition // the metadata shard: Replicas are its voters

	Access *access.State // never nil

	MQTTMappings []MQTTMapping // the oldest first

	Timeline Timeline

	brokers []Broker            // by ID
	retired []protocol.BrokerID // sorted
	moves   []Moving            // by Move.ID

	// These have the same topics; see putTopic.
	byID    sortedmap.Map[protocol.TopicID, *Topic]
	byName  sortedmap.Map[string, *Topic]
	catalog catalog.Catalog // without version and brokers

	subscriptions     sortedmap.Map[protocol.TopicID, []Subscription] // each by name, and none empty
	subscriptionCount int
	claims            sortedmap.Map[protocol.TopicID, []claim] // likewise
	claimCount        int
}

func newImage() *Image {
	return &Image{
		NextShard: FirstShard, NextTopic: 1, NextReplica: FirstReplica, NextMove: 1, Level: initialLevel,
		Meta: Partition{Shard: raftnode.MetaShard}, Access: &access.State{},
	}
}

// Broker returns a registered broker.
func (im *Image) Broker(id protocol.BrokerID) (Broker, bool) {
	i, ok := im.findBroker(id)
	if !ok {
		return Broker{}, false
	}
	return im.brokers[i], true
}

// Brokers returns all registered brokers by ID. The caller must not change the slice.
func (im *Image) Brokers() []Broker { return im.brokers }

// RetiredBrokers returns the retired IDs in order. The caller must not change them.
func (im *Image) RetiredBrokers() []protocol.BrokerID { return im.retired }

// Retired reports whether the broker was retired: its ID is refused, except by Service.ReplaceBroker.
func (im *Image) Retired(id protocol.BrokerID) bool {
	_, found := slices.BinarySearch(im.retired, id)
	return found
}

// Topic returns the topic with an ID.
func (im *Image) Topic(id protocol.TopicID) (*Topic, bool) {
	t := im.byID.Get(id)
	return t, t != nil
}

// TopicNamed returns the topic that has a name now.
func (im *Image) TopicNamed(name string) (*Topic, bool) {
	t := im.byName.Get(name)
	return t, t != nil
}

// Topics returns all topics by name. Whoever follows the metadata uses [Image.Changes] instead.
func (im *Image) Topics() []*Topic {
	return slices.AppendSeq(make([]*Topic, 0, im.byName.Len()), im.byName.Values())
}

// Partition returns the placement of one partition.
func (im *Image) Partition(tp protocol.TopicPartition) (*Partition, bool) {
	t, ok := im.Topic(tp.Topic)
	if !ok || int64(tp.Partition) >= int64(len(t.Partitions)) {
		return nil, false
	}
	return &t.Partitions[tp.Partition], true
}

// Deleted reports whether the topic existed and is gone for good.
func (im *Image) Deleted(id protocol.TopicID) bool {
	return id < im.NextTopic && im.byID.Get(id) == nil
}

// Changes compares two images. It calls put for each topic that is new or different in im and gone for each topic of
// old that im does not have. Topics that are the same cost nothing.
func (im *Image) Changes(old *Image, put, gone func(*Topic)) {
	im.byID.Compare(old.byID, func(_ protocol.TopicID, before, after *Topic) {
		if after == nil {
			gone(before)
		} else if after != before {
			put(after)
		}
	})
}

func (im *Image) findBroker(id protocol.BrokerID) (int, bool) {
	return slices.BinarySearchFunc(im.brokers, id, func(b Broker, id protocol.BrokerID) int { return cmp.Compare(b.ID, id) })
}

// putTopic adds t, or replaces the topic with its ID, in an image that is not published yet. The image takes ownership
// of t.
func (im *Image) putTopic(t *Topic) {
	t.fillInfo()
	im.byID, im.byName, im.catalog = im.byID.With(t.ID, t), im.byName.With(t.Name, t), im.catalog.With(&t.info)
	im.Partitions = im.catalog.Partitions
}

// The functions below return a changed copy. It shares all other topics, so a change costs microseconds whatever their
// number.

func (im *Image) next() *Image {
	c := *im
	c.Version++
	return &c
}

func (im *Image) withBroker(b Broker) *Image {
	c := im.next()
	i, found := im.findBroker(b.ID)
	c.brokers = slices.Clone(im.brokers)
	if found {
		c.brokers[i] = b
	} else {
		c.brokers = slices.Insert(c.brokers, i, b)
	}
	return c
}

// withRetired removes a broker and remembers its ID.
func (im *Image) withRetired(id protocol.BrokerID) *Image {
	c := im.next()
	i, _ := im.findBroker(id)
	c.brokers = slices.Delete(slices.Clone(im.brokers), i, i+1)
	at, _ := slices.BinarySearch(im.retired, id)
	c.retired = slices.Insert(slices.Clone(im.retired), at, id)
	c.withoutIdentity(access.Local(id)) // its disk, with the credentials, may soon be in other hands
	return c
}

// withTopic adds t or replaces the topic with its ID, and counts the shards that it has used. The image takes ownership
// of t.
func (im *Image) withTopic(t *Topic) *Image {
	c := im.next()
	c.putTopic(t)
	c.NextTopic = max(c.NextTopic, t.ID+1)
	for _, p := range t.Partitions {
		c.NextShard = max(c.NextShard, p.Shard+1)
	}
	return c
}

func (im *Image) withoutTopic(t *Topic) *Image {
	c := im.next()
	c.byID, c.byName, c.catalog = im.byID.Without(t.ID), im.byName.Without(t.Name), im.catalog.Without(t.Name)
	c.Partitions = c.catalog.Partitions
	c.putSubscriptions(t.ID, nil)
	c.putClaims(t.ID, nil)
	c.moves = im.movesExcept(func(tp protocol.TopicPartition) bool { return tp.Topic == t.ID })
	return c
}
