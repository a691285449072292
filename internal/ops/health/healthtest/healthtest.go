// Package healthtest makes clusters for tests of what is said about them.
package healthtest

import (
	"errors"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/protocol"
)

// Healthy is a cluster of three brokers to which nothing is wrong: topic 1, calls, has four partitions on all of them.
func Healthy() *health.Snapshot {
	c := &health.Snapshot{Topics: []client.Topic{{ID: 1, Name: "calls", Replicas: 3}}}
	all := []protocol.BrokerID{1, 2, 3}
	for _, id := range all {
		b := client.BrokerStatus{
			Broker: client.Broker{ID: id, Listen: "h:1", State: protocol.BrokerActive}, Version: "v1", Uptime: time.Hour, MetadataVersion: 9,
			MetadataLeader: 1, MetadataVoters: all, DiskFree: 100 << 30, DiskTotal: 200 << 30, DiskReserve: 1 << 30, RepairAfter: 10 * time.Minute,
		}
		for _, other := range all {
			if other != id {
				b.Peers = append(b.Peers, client.PeerStatus{Broker: other, State: "alive"})
			}
		}
		c.Brokers = append(c.Brokers, b)
	}
	for i := range protocol.Partition(4) {
		c.Topics[0].Partitions = append(c.Topics[0].Partitions, client.TopicPartition{Partition: i, Leader: 1 + protocol.BrokerID(i)%3, Replicas: all})
	}
	return c
}

// Join adds a broker without replicas, of which the others say nothing.
func Join(c *health.Snapshot, id protocol.BrokerID) {
	b := c.Brokers[0]
	b.ID, b.Peers = id, nil
	c.Brokers = append(c.Brokers, b)
}

// Kill ends the process of a broker, which everybody notices.
func Kill(c *health.Snapshot, id protocol.BrokerID, since time.Duration) {
	Disconnect(c, id, client.PeerStatus{Broker: id, State: "dead", Since: since})
}

// PowerOff cuts the power of a broker's machine: nobody hears it, and nobody can know more.
func PowerOff(c *health.Snapshot, id protocol.BrokerID, silent time.Duration) {
	Disconnect(c, id, client.PeerStatus{Broker: id, State: "suspect", Since: silent - 400*time.Millisecond, Silent: silent})
}

// Disconnect makes a broker silent here, and gives the others a belief about it.
func Disconnect(c *health.Snapshot, id protocol.BrokerID, belief client.PeerStatus) {
	for i := range c.Brokers {
		b := &c.Brokers[i]
		if b.ID == id {
			*b = client.BrokerStatus{Broker: b.Broker, Err: errors.New("no connection")}
		}
		for j := range b.Peers {
			if b.Peers[j].Broker == id {
				b.Peers[j] = belief
			}
		}
	}
}
