package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func topic(id protocol.TopicID, name string, partitions int) wire.TopicInfo {
	return wire.TopicInfo{ID: id, Name: name, Partitions: make([]wire.PartitionInfo, partitions)}
}

// TestEachTopicCountsByItself: brokers lag behind each other, and one may tell of a topic what another has told
// already.
func TestEachTopicCountsByItself(t *testing.T) {
	c := offline(t)
	c.Hold("u")
	c.apply(&wire.Metadata{Version: 5, Named: true, Topics: []wire.TopicInfo{topic(1, "t", 1), topic(3, "not asked for", 1)}})
	c.merge(&wire.MetadataChange{Version: 9, Topics: []wire.TopicInfo{topic(2, "u", 1)}}, nil)
	c.merge(&wire.MetadataChange{Version: 7, Topics: []wire.TopicInfo{topic(1, "t", 2)}, GoneTopics: []string{"u"}}, nil)
	i, _ := c.Image()
	require.True(t, i.Has(protocol.TopicPartition{Topic: 1, Partition: 1}), "newer than what was known of it, though not than everything")
	require.True(t, i.Has(protocol.TopicPartition{Topic: 2}), "its version is older")
	require.Len(t, i.byName, 2)

	_, changed := c.Leader(protocol.TopicPartition{Topic: 2})
	c.merge(&wire.MetadataChange{Version: 10, Topics: []wire.TopicInfo{topic(4, "u", 1)}}, nil)
	<-changed
	i, _ = c.Image()
	require.False(t, i.Has(protocol.TopicPartition{Topic: 2}), "another topic has its name")
	require.True(t, i.Has(protocol.TopicPartition{Topic: 4}))
	c.apply(&wire.Metadata{Version: 11, Topics: []wire.TopicInfo{topic(1, "t", 2)}})
	i, _ = c.Image()
	require.False(t, i.Has(protocol.TopicPartition{Topic: 4}), "a whole image lacks it")
}

func TestBrokersChange(t *testing.T) {
	c := offline(t)
	brokers := func() (ids []protocol.BrokerID) {
		i, _ := c.Image()
		for _, b := range i.Brokers {
			ids = append(ids, b.ID)
		}
		return ids
	}
	c.apply(&wire.Metadata{Version: 3, Named: true, Brokers: []wire.BrokerInfo{{ID: 1}, {ID: 2}}})
	c.merge(&wire.MetadataChange{Version: 5, Brokers: []wire.BrokerInfo{{ID: 3}}, GoneBrokers: []protocol.BrokerID{1}}, nil)
	require.Equal(t, []protocol.BrokerID{2, 3}, brokers())
	c.merge(&wire.MetadataChange{Version: 4, Brokers: []wire.BrokerInfo{{ID: 1}}}, nil)
	c.apply(&wire.Metadata{Version: 4, Named: true, Brokers: []wire.BrokerInfo{{ID: 1}, {ID: 2}}})
	require.Equal(t, []protocol.BrokerID{2, 3}, brokers(), "both are older")
}

// TestBrokersAreToldWhatIsInUse: and nothing is kept of what is not.
func TestBrokersAreToldWhatIsInUse(t *testing.T) {
	c := offline(t)
	c.subscribed = metadataSubscription(nil)
	require.True(t, c.subscribed.Named)
	c.apply(&wire.Metadata{Version: 5, Topics: []wire.TopicInfo{topic(1, "t", 1)}})
	c.sendUsage()
	require.Equal(t, []string{"t"}, c.subscribed.Topics)
	c.Hold("t")
	c.Release("t")
	before := c.subscribed
	c.sendUsage()
	require.Same(t, before, c.subscribed, "no reason to tell anybody")
	c.Release("t")
	c.sendUsage()
	require.Empty(t, c.subscribed.Topics)
	i, _ := c.Image()
	_, known := i.Topic("t")
	require.False(t, known, "nobody would tell of its changes")

	for i := range protocol.MaxControlBytes / protocol.MaxNameBytes {
		c.Hold(fmt.Sprintf("%s%04d", strings.Repeat("x", protocol.MaxNameBytes-4), i))
	}
	c.sendUsage()
	require.Equal(t, &wire.MetadataSubscribe{Changes: true}, c.subscribed, "their names do not fit into a frame")
	require.Equal(t, &wire.MetadataRequest{}, c.metadataRequest(nil).Metadata)
	most := metadataSubscription(make([]string, maxNamesBytes/3))
	require.Less(t, len(most.Append(nil)), protocol.MaxControlBytes)
}

// TestWhatIsKnownIsNoNews: a broker tells a new connection of each topic in use by itself, with the version of today.
// An image for each, made of all of them, would take the square of their number.
func TestWhatIsKnownIsNoNews(t *testing.T) {
	c := offline(t)
	tell := func(version uint64, change func(*wire.TopicInfo)) (renewed bool) {
		info := topic(1, "t", 1)
		info.Partitions[0] = wire.PartitionInfo{Replicas: []protocol.BrokerID{1, 2}, Leader: 1, Epoch: protocol.Epoch(version)}
		change(&info)
		before, _ := c.Image()
		c.merge(&wire.MetadataChange{Version: version, Topics: []wire.TopicInfo{info}}, nil)
		after, _ := c.Image()
		return after != before
	}
	same := func(*wire.TopicInfo) {}
	require.True(t, tell(1, same))
	require.False(t, tell(3, same))
	l, _ := c.Leader(first)
	require.Equal(t, Leader{Broker: 1, Epoch: 3}, l)
	require.False(t, tell(2, func(t *wire.TopicInfo) { t.ID = 2 }), "it is older than the last word")
	for i, change := range []func(*wire.TopicInfo){
		func(t *wire.TopicInfo) { t.ID = 2 },
		func(t *wire.TopicInfo) { t.Config.RetentionMillis = 5 },
		func(t *wire.TopicInfo) { t.Replicas = 3 },
		func(t *wire.TopicInfo) { t.Partitions[0].Replicas[1] = 3 },
		func(t *wire.TopicInfo) { t.Partitions = append(t.Partitions, wire.PartitionInfo{Partition: 1}) },
	} {
		require.True(t, tell(uint64(4+2*i), change), "change %d", i)
		require.True(t, tell(uint64(5+2*i), same), "change %d", i)
	}
}

// TestWhoIsAliveHasNoVersion: a broker that was cut off takes back that the others are dead before it has caught up
// with them, and never again.
func TestWhoIsAliveHasNoVersion(t *testing.T) {
	c := offline(t)
	c.apply(&wire.Metadata{Version: 5, Named: true, Brokers: []wire.BrokerInfo{{ID: 1}, {ID: 2}}})
	c.merge(&wire.MetadataChange{Version: 9, Brokers: []wire.BrokerInfo{{ID: 1, Alive: true}}}, nil)
	before, _ := c.Image()
	c.merge(&wire.MetadataChange{Version: 5, Brokers: []wire.BrokerInfo{{ID: 2, Listen: "as it was", Alive: true}, {ID: 3, Alive: true}}}, nil)
	i, _ := c.Image()
	require.Equal(t, []wire.BrokerInfo{{ID: 1, Alive: true}, {ID: 2, Alive: true}}, i.Brokers)
	require.EqualValues(t, 9, i.Version)
	require.False(t, before.Brokers[1].Alive, "an image never changes")
}

func TestACreatedTopicHidesItsPredecessor(t *testing.T) {
	c := offline(t)
	known := func(version uint64, id protocol.TopicID) bool {
		c.merge(&wire.MetadataChange{Version: version, Topics: []wire.TopicInfo{topic(id, "t", 1)}}, nil)
		i, _ := c.Image()
		return i.Has(protocol.TopicPartition{Topic: id})
	}
	require.True(t, known(5, 1))
	c.Created(new(topic(2, "t", 1)))
	require.False(t, known(6, 1), "the broker has not heard of the deletion")
	require.True(t, known(8, 2))
	c.site.generation++
	require.True(t, known(9, 1), "a recovery has undone the deletion")
}
