package backendtest

import (
	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/engine/transaction"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The IDs that HostGroups, HostTransactions and HostSessions give to the internal topics.
const (
	GroupsTopicID       protocol.TopicID = 30
	TransactionsTopicID protocol.TopicID = 31
	SessionsTopicID     protocol.TopicID = 32
)

// HostGroups adds the groups topic, all of whose partitions this broker leads.
func (c *Cluster) HostGroups() {
	c.hostInternal(GroupsTopicID, protocol.GroupsTopic, grouprecord.Partitions)
}

// HostTransactions adds the transactions topic, all of whose partitions this broker leads.
func (c *Cluster) HostTransactions() {
	c.hostInternal(TransactionsTopicID, protocol.TransactionsTopic, transaction.Partitions)
}

func (c *Cluster) hostInternal(id protocol.TopicID, name string, partitions protocol.Partition) {
	c.HostTopic(id, name, partitions, true)
}

// HostTopic adds a topic, all of whose partitions this broker leads, and returns them.
func (c *Cluster) HostTopic(id protocol.TopicID, name string, partitions protocol.Partition, compacted bool) (hosted []*Partition) {
	info := wire.TopicInfo{ID: id, Name: name, Config: wire.TopicConfig{Compacted: compacted}, Replicas: 2}
	for i := range partitions {
		info.Partitions = append(info.Partitions, wire.PartitionInfo{Partition: i, Replicas: []protocol.BrokerID{1, 2}})
		p := NewPartition(c.t)
		if hosted = append(hosted, p); compacted {
			if _, err := p.Do(c.t.Context(), state.KeysConfigure(keyindex.Config{})); err != nil {
				c.t.Fatal(err)
			}
		}
		c.Host(protocol.TopicPartition{Topic: id, Partition: i}, p)
		c.Leaders.Observe(wire.Leader{Topic: id, Partition: i, Leader: 1, Epoch: 1})
	}
	c.Meta.Add(info)
	return hosted
}

// GroupUsers returns the identities of EveryRole that may use a new group whose name begins with "billing", and those
// that may use one with another name.
func GroupUsers() (billing, other []string) {
	return []string{"consume", "manage", "administer", "stranger"}, []string{"manage", "administer", "stranger"}
}
