package backendtest

import (
	"github.com/trunkline/trunkline/internal/grouprecord"
	"github.com/trunkline/trunkline/internal/keyindex"
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// GroupsTopicID is the ID that HostGroups gives to the groups topic.
const GroupsTopicID protocol.TopicID = 30

// HostGroups adds the groups topic, all of whose partitions this broker leads.
func (c *Cluster) HostGroups() {
	info := wire.TopicInfo{ID: GroupsTopicID, Name: protocol.GroupsTopic, Config: wire.TopicConfig{Compacted: true}, Replicas: 2}
	for i := range protocol.Partition(grouprecord.Partitions) {
		info.Partitions = append(info.Partitions, wire.PartitionInfo{Partition: i, Replicas: []protocol.BrokerID{1, 2}})
		p := NewPartition(c.t)
		if _, err := p.Do(c.t.Context(), state.KeysConfigure(keyindex.Config{})); err != nil {
			c.t.Fatal(err)
		}
		c.Host(protocol.TopicPartition{Topic: GroupsTopicID, Partition: i}, p)
		c.Leaders.Observe(wire.Leader{Topic: GroupsTopicID, Partition: i, Leader: 1, Epoch: 1})
	}
	c.Meta.Add(info)
}

// GroupUsers returns the identities of EveryRole that may use a new group whose name begins with "billing", and those
// that may use one with another name.
func GroupUsers() (billing, other []string) {
	return []string{"consume", "manage", "administer", "stranger"}, []string{"manage", "administer", "stranger"}
}
